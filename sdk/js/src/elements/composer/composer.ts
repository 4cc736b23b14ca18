/** The field for a new message, a reply or an edit. A keystroke draws nothing else. */
import { LIVE_TYPES, PERSON } from "../../client/channel.js";
import { TEXT } from "../../client/content.js";
import type { Chat, Message } from "../../wukong-client.js";
import { isAllowed, isAllowedOn } from "../action-rules.js";
import { type Context, mayChange } from "../context.js";
import { drawIconButton, isForInputMethod } from "../controls.js";
import { type Child, h, type VNode } from "../dom.js";
import { drawIcon } from "../icons.js";
import { type Draft, getDraft } from "./draft.js";
import { FilePicker } from "./file-picker.js";
import { saveEdit, sendDraft } from "./submit.js";
import { Suggestions } from "./suggestions.js";

/** Each sign of typing reaches all members, so larger groups and live rooms have none. */
const TYPING_MEMBERS_LIMIT_COUNT = 100;

export class Composer {
  readonly files: FilePicker;
  #context: Context;
  #chat: Chat;
  #draft: Draft;
  #suggestions: Suggestions;
  #onSent: () => void;
  #field: HTMLTextAreaElement | undefined;

  constructor(context: Context, chat: Chat, onSent: () => void) {
    this.files = new FilePicker(context, chat);
    this.#context = context;
    this.#chat = chat;
    this.#draft = getDraft(context.client, chat);
    this.#suggestions = new Suggestions(context, chat);
    this.#onSent = onSent;
  }

  get mayWrite(): boolean {
    const { client, notices } = this.#context;
    return this.#chat.mayPost && !this.#hasBlocked && !notices.isBanned && client.state !== "stopped";
  }

  get #hasBlocked(): boolean {
    return this.#chat.type === PERSON && this.#context.client.blocked.includes(this.#chat.id);
  }

  mayEdit(message: Message): boolean {
    const isText = message.content.type === TEXT && message.text !== "" && !message.isStreaming;
    const isPossible = isText && this.mayWrite && mayChange(this.#context, "edit") && this.#chat.mayEdit(message);
    return isPossible && isAllowedOn(this.#context, "edit", this.#chat, message);
  }

  /** Sets what the field is for: a reply, an edit, or without either a new message. */
  begin({ replyTo, edited }: { replyTo?: Message; edited?: Message } = {}): void {
    this.#draft.replyTo = replyTo;
    this.#draft.editing = edited && { message: edited, text: edited.text };
    this.#context.focus("textarea");
  }

  draw(): VNode {
    this.#draft.follow(this.#chat);
    if (!this.mayWrite) {
      return h("p.composer.closed", {}, ...this.#drawObstacle());
    }
    const { editing, isEmpty } = this.#draft;
    const send = drawIconButton(editing ? "sent" : "send", this.#context.words.get(editing ? "save" : "send"), {
      class: "primary",
      "aria-disabled": isEmpty,
      onclick: () => this.#submit(),
      // A phone's keyboard stays open only while the field keeps the focus.
      onmousedown: (event: Event) => event.preventDefault(),
    });
    return h(
      "div.composer",
      {},
      this.#suggestions.draw(),
      this.#drawSubject(),
      this.files.drawFiles(),
      h("div.entry", {}, this.files.drawButton(), h("div.field", {}, this.#drawField()), send),
    );
  }

  onDrawn(): void {
    const { text } = this.#draft;
    // Assigning even the same text would disturb an input method.
    if (this.#field && this.#field.value !== text) {
      this.#field.value = text;
    }
    // An invisible copy of the text gives the field its height, because not all browsers have `field-sizing`.
    this.#field?.parentElement?.setAttribute("data-text", text);
  }

  #drawField(): VNode {
    const { words } = this.#context;
    const followCaret = (event: Event) => this.#suggestions.update(event.target as HTMLTextAreaElement);
    return h("textarea", {
      ref: (field: HTMLTextAreaElement) => {
        this.#field = field;
      },
      rows: 1,
      dir: "auto",
      enterkeyhint: "send",
      placeholder: words.get("placeholder"),
      "aria-label": words.get(this.#draft.editing ? "editing" : "message"),
      ...this.#suggestions.fieldProps,
      oninput: this.#onInput,
      onkeydown: this.#onKeyDown,
      onkeyup: (event: KeyboardEvent) => /^(ArrowLeft|ArrowRight|Home|End)$/.test(event.key) && followCaret(event),
      onclick: followCaret,
      onblur: this.#suggestions.close,
      onpaste: this.files.onPaste,
    });
  }

  /** Names the message that the user answers or edits. */
  #drawSubject(): Child {
    const { words } = this.#context;
    const { editing, replyTo } = this.#draft;
    const message = editing?.message ?? replyTo;
    if (!message) {
      return undefined;
    }
    const title = words.get(editing ? "editing" : "replyTo", { name: words.nameUser(message.fromUid) });
    return h(
      "div.subject",
      {},
      drawIcon(editing ? "edit" : "reply"),
      h("p.title", {}, h("strong.clipped", {}, title), h("span.clipped.muted", {}, words.summarize(message))),
      drawIconButton("close", words.get("cancel"), { onclick: () => this.begin() }),
    );
  }

  /** Says why the user cannot write. */
  #drawObstacle(): Child[] {
    const { client, words, notices } = this.#context;
    const { id, mutedUntil, isDisbanded } = this.#chat;
    if (client.state === "stopped") {
      return [];
    }
    if (notices.isBanned) {
      return [words.get("readOnly")];
    }
    if (this.#hasBlocked) {
      const name = words.nameUser(id);
      const onclick = () => notices.attempt(() => client.unblock(id));
      const mayUnblock = isAllowed(this.#context, { name: "unblock", chat: this.#chat, uid: id });
      return [
        words.get("youBlocked", { name }),
        mayUnblock && h("button.pill.clipped", { onclick }, words.get("unblock", { name })),
      ];
    }
    if (isDisbanded || !mutedUntil) {
      return [words.get(isDisbanded ? "error.disbanded" : "readOnly")];
    }
    const hasEnd = mutedUntil < Infinity;
    return [hasEnd ? words.get("mutedUntil", { time: words.formatMoment(mutedUntil) }) : words.get("error.muted")];
  }

  #onInput = (event: Event): void => {
    const field = event.target as HTMLTextAreaElement;
    const draft = this.#draft;
    const wasEmpty = draft.isEmpty;
    draft.text = field.value;
    this.onDrawn();
    this.#suggestions.update(field);
    const isSmall = this.#chat.memberCount <= TYPING_MEMBERS_LIMIT_COUNT && !LIVE_TYPES.includes(this.#chat.type);
    if (draft.text && !draft.editing && isSmall) {
      this.#chat.sendTyping();
    }
    if (draft.isEmpty !== wasEmpty) {
      this.#context.redraw();
    }
  };

  #onKeyDown = (event: KeyboardEvent): void => {
    if (!isForInputMethod(event) && (this.#suggestions.handleKey(event) || this.#handleKey(event))) {
      event.preventDefault();
      event.stopPropagation();
    }
  };

  /** Returns whether the key has caused an action. */
  #handleKey({ key, shiftKey }: KeyboardEvent): boolean {
    const { text, editing, replyTo } = this.#draft;
    const hasSubject = Boolean(editing ?? replyTo);
    const edited =
      key === "ArrowUp" && !text && !hasSubject && this.#chat.messages.findLast((each) => this.mayEdit(each));
    if (key === "Enter" && !shiftKey) {
      this.#submit();
    } else if (key === "Escape" && hasSubject) {
      this.begin();
    } else if (edited) {
      this.begin({ edited });
    } else {
      return false;
    }
    return true;
  }

  #submit(): void {
    if (this.#draft.isEmpty) {
      return;
    }
    if (this.#draft.editing) {
      void saveEdit(this.#context, this.#chat, this.#suggestions.candidates);
    } else {
      sendDraft(this.#context, this.#chat, this.#suggestions.candidates);
      this.#onSent();
    }
    this.#suggestions.close();
  }
}
