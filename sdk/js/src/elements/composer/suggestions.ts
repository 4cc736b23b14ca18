/** The list that suggests users after an "@". */
import type { Chat } from "../../wukong-client.js";
import type { Context } from "../context.js";
import { drawAvatar } from "../controls.js";
import { type Child, h, type Props, type VNode } from "../dom.js";
import { EVERYBODY, MENTION_SIGN } from "../text-model/mentions.js";
import { isWeakMention } from "../text-model/name-ranks.js";
import { getDraft } from "./draft.js";
import type { FieldState } from "./keys.js";
import { Mentionable } from "./mentionable.js";
import { replaceSpan, writeMention } from "./writing.js";

const SHOWN_LIMIT_COUNT = 5;
/** It may have spaces inside, because many users can share a first name. */
const QUERY = new RegExp(String.raw`(?<!/)${MENTION_SIGN}(?! )((?:[^\s@]| ){0,40})(?<! )$`, "u");

export class Suggestions {
  #context: Context;
  #chat: Chat;
  #users: Mentionable;
  /** The letters between the "@" and the caret of this field. */
  #query: { text: string; field: HTMLTextAreaElement } | undefined;
  #shown: string[] = [];
  /** The user whom the arrow keys have highlighted. Names that arrive later must not change that. */
  #chosenUid = "";

  constructor(context: Context, chat: Chat) {
    this.#context = context;
    this.#chat = chat;
    this.#users = new Mentionable(context, chat);
  }

  /** The uids that the user can mention. */
  get candidates(): string[] {
    return this.#users.uids;
  }

  /** The position of the highlighted user. */
  get #index(): number {
    return Math.max(this.#shown.indexOf(this.#chosenUid), 0);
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
    if (text !== this.#query?.text) {
      this.#query = text === undefined ? undefined : { text, field };
      this.#chosenUid = "";
      this.#context.redraw();
    }
    if (field.value.includes("@")) {
      void this.#users.load(() => Boolean(this.#query?.text) && field.isConnected);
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
    if (uid !== this.#chosenUid && isWeakMention(this.#query.text, name, uid)) {
      return "weak";
    }
    // Of two users with one name, the writer must see which one Enter has picked.
    return this.#query.text.toLowerCase() === name.toLowerCase() && !this.#hasNamesake(uid) ? "complete" : "partial";
  }

  /** Highlights the next or the previous user. */
  move(step: number): void {
    this.#chosenUid = this.#shown.at((this.#index + step) % this.#shown.length) ?? "";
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
    const found = this.#query ? this.#users.find(this.#query.text) : [];
    this.#shown = found.slice(0, SHOWN_LIMIT_COUNT);
    if (found.indexOf(this.#chosenUid) >= SHOWN_LIMIT_COUNT) {
      this.#shown[SHOWN_LIMIT_COUNT - 1] = this.#chosenUid;
    }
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
}
