/** The field for a new message, a reply or an edit. A keystroke draws nothing else. */
import { LIVE_TYPES, PERSON } from "../../client/channel.js";
import { TEXT } from "../../client/content.js";
import type { Chat, Message } from "../../wukong-client.js";
import { isAllowed, isAllowedOn } from "../action-rules.js";
import { type Context, mayChange } from "../context.js";
import { drawIconButton, isTouchScreen, KEEPS_KEYS } from "../controls.js";
import { type Child, h, type VNode } from "../dom.js";
import { drawIcon } from "../icons.js";
import { findMentions, parsePlain } from "../text-model/message-text.js";
import { findDirection } from "../text-model/parts.js";
import { type Draft, getDraft } from "./draft.js";
import { FilePicker } from "./file-picker.js";
import { decideKey, type KeyAction } from "./keys.js";
import { Recorder } from "./recorder.js";
import { saveEdit, sendDraft } from "./submit.js";
import { Suggestions } from "./suggestions.js";
import { followInput } from "./writing.js";

/** Each sign of typing reaches all members, so larger groups and live rooms have none. */
const TYPING_MEMBERS_LIMIT_COUNT = 100;
/** The fields of the texts that the message field sends. */
const WRITTEN_FIELDS = ["type", "content", "mention", "reply"];

export class Composer {
  readonly files: FilePicker;
  #context: Context;
  #chat: Chat;
  #draft: Draft;
  #suggestions: Suggestions;
  #recorder: Recorder;
  #onSent: () => void;
  #unsubscribe: () => void;
  #field: HTMLTextAreaElement | undefined;

  constructor(context: Context, chat: Chat, onSent: () => void) {
    this.files = new FilePicker(context, chat);
    this.#context = context;
    this.#chat = chat;
    this.#draft = getDraft(context.client, chat);
    this.#suggestions = new Suggestions(context, chat);
    this.#recorder = new Recorder(context, chat, onSent);
    this.#onSent = onSent;
    this.#unsubscribe = this.#draft.subscribe(() => context.redraw());
  }

  close(): void {
    this.#unsubscribe();
    this.#recorder.interrupt();
  }

  get mayWrite(): boolean {
    const { client, notices } = this.#context;
    return this.#chat.mayPost && !this.#hasBlocked && !notices.isBanned && client.state !== "stopped";
  }

  get #hasBlocked(): boolean {
    const { id, type } = this.#chat.home;
    return type === PERSON && this.#context.client.blocked.includes(id);
  }

  mayEdit(message: Message): boolean {
    const isText = message.content.type === TEXT && message.text !== "" && !message.isStreaming;
    const isChangeable = message.error
      ? this.#mayCorrect(message)
      : mayChange(this.#context, "edit") && this.#chat.mayEdit(message);
    return isText && this.mayWrite && isChangeable && isAllowedOn(this.#context, "edit", this.#chat, message);
  }

  /** A correction discards the failed message and sends a new one, which would lack an app's own fields. */
  #mayCorrect(message: Message): boolean {
    const isPlain = Object.keys(message.content).every((name) => WRITTEN_FIELDS.includes(name));
    return isPlain && isAllowedOn(this.#context, "discard", this.#chat, message);
  }

  /** Makes the field that of a reply or an edit, or moves a failed text into it. What the user has begun before stays. */
  begin(subject: { replyTo: Message } | { edited: Message }): void {
    if ("replyTo" in subject) {
      this.#draft.beginReply(subject.replyTo);
    } else {
      const { edited } = subject;
      const picks = findMentions(edited, (uid) => this.#context.words.nameMentioned(uid));
      const writing = { text: edited.text, picks };
      if (edited.error) {
        this.#draft.beginCorrection(edited, writing);
        this.#chat.discard(edited);
      } else {
        this.#draft.beginEdit(edited, writing);
      }
    }
    this.#context.focus("textarea");
  }

  draw(): VNode {
    this.#draft.follow(this.#chat);
    if (!this.mayWrite) {
      return h("p.composer.closed", {}, ...this.#drawObstacle());
    }
    const { editing, isEmpty } = this.#draft;
    const recorderBar = this.#recorder.drawBar();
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
      this.files.drawQuestion(() => this.#submit()),
      this.#draft.awaitsCheck && h("p.checking", { role: "status" }, this.#context.words.get("checkingFiles")),
      this.#drawProblem(),
      recorderBar,
      h(
        "div.entry",
        {},
        this.files.drawButton(),
        h("div.field", KEEPS_KEYS, this.#drawField()),
        this.#recorder.drawButton(),
        // The recorder's bar has its own send button.
        !recorderBar && send,
      ),
    );
  }

  onDrawn(): void {
    const { text, picks } = this.#draft.writing;
    // Assigning even the same text would disturb an input method.
    if (this.#field && this.#field.value !== text) {
      this.#field.value = text;
    }
    // The browser would take the direction from a leading name.
    const direction = text.startsWith("@") && findDirection(parsePlain(text, picks));
    this.#field?.setAttribute("dir", direction || "auto");
    // An invisible copy of the text gives the field its height, because not all browsers have `field-sizing`.
    this.#field?.parentElement?.setAttribute("data-text", text);
    this.#recorder.onDrawn();
  }

  #drawField(): VNode {
    const { words } = this.#context;
    const purpose = this.#chat.parent ? "replyInThread" : "message";
    const followCaret = (event: Event) => this.#suggestions.update(event.target as HTMLTextAreaElement);
    return h("textarea", {
      ref: (field: HTMLTextAreaElement) => {
        this.#field = field;
      },
      rows: 1,
      enterkeyhint: isTouchScreen() ? "enter" : "send",
      placeholder: words.get(this.#chat.parent ? "replyPlaceholder" : "placeholder"),
      "aria-label": words.get(this.#draft.editing ? "editing" : purpose),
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
      h(
        "p.title",
        {},
        h("strong.clipped", {}, title),
        h("span.clipped.muted", { dir: "auto" }, words.summarize(message)),
      ),
      drawIconButton("close", words.get("cancel"), { onclick: () => this.#cancel() }),
    );
  }

  #drawProblem(): Child {
    const { words } = this.#context;
    const { problem } = this.#draft;
    const onclick = () => {
      this.#draft.problem = undefined;
      this.#context.focusChat();
    };
    return (
      problem &&
      h(
        "div.problem",
        {},
        h("p", { role: "alert" }, problem(words)),
        drawIconButton("close", words.get("close"), { onclick }),
      )
    );
  }

  /** Says why the user cannot write. */
  #drawObstacle(): Child[] {
    const { client, words, notices } = this.#context;
    const { id, mutedUntil, isDisbanded } = this.#chat.home;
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
    draft.writing = followInput(draft.writing, field.value, field.selectionEnd);
    this.onDrawn();
    this.#suggestions.update(field);
    const isSmall = this.#chat.memberCount <= TYPING_MEMBERS_LIMIT_COUNT && !LIVE_TYPES.includes(this.#chat.type);
    if (field.value && !draft.editing && isSmall) {
      this.#chat.sendTyping();
    }
    if (draft.isEmpty !== wasEmpty) {
      this.#context.redraw();
    }
  };

  #onKeyDown = (event: KeyboardEvent): void => {
    const { writing, editing, replyTo } = this.#draft;
    const action = decideKey(event, {
      suggestion: this.#suggestions.state,
      hasSubject: Boolean(editing ?? replyTo),
      hasText: writing.text !== "",
      isTouchScreen: isTouchScreen(),
    });
    if (action) {
      event.preventDefault();
      event.stopPropagation();
      this.#keyActions[action]();
    }
  };

  #keyActions: Record<KeyAction, () => void> = {
    send: () => this.#submit(),
    cancel: () => this.#cancel(),
    editLast: () => {
      // If the user's last message is unsent or not loaded, an older message must not take its place.
      const edited = this.#chat.messages.findLast((each) => each.messageSeq === 0 || this.mayEdit(each));
      if (edited && this.mayEdit(edited) && !this.#chat.hasNewer) {
        this.begin({ edited });
      }
    },
    pick: () => this.#suggestions.pick(),
    pickAndSend: () => {
      this.#suggestions.pick();
      this.#submit();
    },
    nextSuggestion: () => this.#suggestions.move(1),
    previousSuggestion: () => this.#suggestions.move(-1),
    closeSuggestions: () => this.#suggestions.close(),
  };

  #cancel(): void {
    this.#draft.cancel();
    this.#context.focus("textarea");
  }

  #submit(): void {
    if (this.#draft.isEmpty) {
      return;
    }
    if (this.#draft.editing) {
      void saveEdit(this.#context, this.#chat, this.#suggestions.candidates);
    } else if (this.#draft.files.some((each) => each.needsConsent)) {
      // Not one of its buttons, which a second Enter would press.
      this.#context.focus(".consent");
    } else {
      sendDraft(this.#context, this.#chat, this.#suggestions.candidates);
      this.#onSent();
    }
    this.#suggestions.close();
  }
}
