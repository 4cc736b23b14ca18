/** The users whom a writer can mention, and the list that suggests them after an "@". */
import { PERSON } from "../../client/channel.js";
import type { Chat } from "../../wukong-client.js";
import type { Context } from "../context.js";
import { drawAvatar } from "../controls.js";
import { type Child, h, type Props, type VNode } from "../dom.js";
import { fold } from "../text-model/matching.js";
import { EVERYBODY } from "../text-model/mentions.js";
import { getDraft } from "./draft.js";
import type { FieldState } from "./keys.js";
import { replaceSpan, writeMention } from "./writing.js";

const SHOWN_LIMIT_COUNT = 5;
/** In a large group, the senders of this many messages complete the first page of the members. */
const RECENT_MESSAGES_COUNT = 200;
const MEMBERS_LIFETIME_MS = 10_000;
const QUERY = /(?<![\w/])@([^\s@]{0,40})$/;

export class Suggestions {
  #context: Context;
  #chat: Chat;
  #members: string[] = [];
  #loadedAtMs = -Infinity;
  /** The letters between the "@" and the caret of this field. */
  #query: { text: string; field: HTMLTextAreaElement } | undefined;
  #shown: string[] = [];
  #index = 0;

  constructor(context: Context, chat: Chat) {
    this.#context = context;
    this.#chat = chat;
  }

  /** The uids that the user can mention, recent senders first, and then the others by their names. */
  get candidates(): string[] {
    const { client, words } = this.#context;
    const chat = this.#chat;
    if (chat.type === PERSON) {
      return [chat.id];
    }
    const senders = chat.messages.slice(-RECENT_MESSAGES_COUNT).map((each) => each.fromUid);
    const members = words.sortUsers(this.#members);
    const uids = [...new Set([...senders.reverse(), ...members])].filter((uid) => uid && uid !== client.uid);
    return chat.isModerator || chat.rules.mentionAll === "members" ? [...uids, EVERYBODY] : uids;
  }

  /** The attributes that connect the field with the drawn list for screen readers. */
  get fieldProps(): Props {
    const active = `suggestion-${this.#index}`;
    const props = { "aria-autocomplete": "list", "aria-controls": "suggestions", "aria-activedescendant": active };
    return this.#shown.length > 0 ? props : {};
  }

  /** Follows the text and the caret of the field. */
  update(field: HTMLTextAreaElement): void {
    const text = QUERY.exec(field.value.slice(0, field.selectionStart))?.[1];
    if (field.value.includes("@")) {
      void this.#loadMembers();
    }
    if (text !== this.#query?.text) {
      this.#query = text === undefined ? undefined : { text, field };
      this.#index = 0;
      this.#context.redraw();
    }
  }

  readonly close = (): void => {
    this.#query = undefined;
    this.#context.redraw();
  };

  get state(): FieldState["suggestion"] {
    const uid = this.#shown[this.#index];
    if (!uid || !this.#query) {
      return undefined;
    }
    const name = this.#context.words.nameMentioned(uid);
    // Of two users with one name, the writer must see which one Enter has picked.
    return this.#query.text.toLowerCase() === name.toLowerCase() && !this.#hasNamesake(uid) ? "complete" : "partial";
  }

  /** Highlights the next or the previous user. */
  move(step: number): void {
    this.#index = (this.#index + step + this.#shown.length) % this.#shown.length;
    this.#context.redraw();
  }

  /** Puts a user's name in the place of the typed letters. By default it is the highlighted user. */
  pick(uid = this.#shown[this.#index]): void {
    if (uid && this.#query) {
      const { text, field } = this.#query;
      const draft = getDraft(this.#context.client, this.#chat);
      const mention = writeMention(uid, this.#context.words.nameMentioned(uid));
      const typed = { offset: field.selectionStart - text.length - 1, length: text.length + 1 };
      field.setRangeText(mention.text, typed.offset, field.selectionStart, "end");
      draft.writing = replaceSpan(draft.writing, typed, mention);
      this.close();
    }
  }

  draw(): Child {
    const { words } = this.#context;
    const query = fold(this.#query?.text ?? "");
    const matches = (uid: string) => fold(words.nameMentioned(uid)).includes(query) || uid.startsWith(query);
    this.#shown = this.#query ? this.candidates.filter(matches).slice(0, SHOWN_LIMIT_COUNT) : [];
    this.#index = this.#index < this.#shown.length ? this.#index : 0;
    // The field keeps the focus during a click.
    const onmousedown = (event: Event) => event.preventDefault();
    const props = { id: "suggestions", role: "listbox", "aria-label": words.get("mention"), onmousedown };
    return this.#shown.length > 0 && h("ul.suggestions", props, ...this.#shown.map(this.#drawOption));
  }

  #drawOption = (uid: string, index: number): VNode => {
    const { client, words } = this.#context;
    const name = words.nameMentioned(uid);
    return h(
      "li",
      {
        id: `suggestion-${index}`,
        role: "option",
        "aria-selected": index === this.#index,
        onclick: () => this.pick(uid),
      },
      uid === EVERYBODY ? drawAvatar("@", undefined) : drawAvatar(name, client.profile(uid).avatar),
      h("span.clipped", {}, name),
      this.#hasNamesake(uid) && h("small.clipped", {}, uid),
    );
  };

  #hasNamesake(uid: string): boolean {
    const { words } = this.#context;
    return this.#shown.some((other) => other !== uid && words.nameMentioned(other) === words.nameMentioned(uid));
  }

  async #loadMembers(): Promise<void> {
    const { client, redraw } = this.#context;
    const isOld = performance.now() - this.#loadedAtMs > MEMBERS_LIFETIME_MS;
    if (isOld && this.#chat.type !== PERSON && client.state === "connected" && client.supports("members")) {
      this.#loadedAtMs = performance.now();
      // After a failure, the senders can still be mentioned.
      const page = await this.#chat.members().catch(() => undefined);
      this.#members = page?.uids ?? this.#members;
      for (const uid of this.#members) {
        // A pasted name opens no list, but must be known when the user sends it.
        client.profile(uid);
      }
      redraw();
    }
  }
}
