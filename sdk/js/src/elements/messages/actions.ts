/** The actions on a message: the toolbar that appears on hover, and the menu with all of them. */

import { FILE, IMAGE } from "../../client/content.js";
import { errorCode } from "../../client/error-code.js";
import type { Chat, Message } from "../../wukong-client.js";
import { isAllowedOn, listMessageActions, listReactions, mayJoinReaction, mayReact } from "../action-rules.js";
import { createBlockItems } from "../blocking.js";
import type { Composer } from "../composer/composer.js";
import type { Context } from "../context.js";
import { drawIconButton } from "../controls.js";
import { type Child, h, type VNode } from "../dom.js";
import type { MenuItem } from "../menu.js";
import { findClipboard } from "../windows.js";

/** The app's own items come before these. */
const LAST_ACTIONS = ["discard", "report", "recall", "block", "unblock"];
/** The reason that operators see, and the text for the user. */
const REPORT_REASONS = { spam: "reportSpam", abuse: "reportAbuse", other: "reportOther" } as const;

export type MessageField = Pick<Composer, "mayWrite" | "mayEdit" | "begin">;

export class MessageActions {
  readonly jumpTo: (seq: number) => void;
  #context: Context;
  #chat: Chat;
  #composer: MessageField;

  constructor(context: Context, chat: Chat, composer: MessageField, jumpTo: (seq: number) => void) {
    this.jumpTo = jumpTo;
    this.#context = context;
    this.#chat = chat;
    this.#composer = composer;
  }

  /** The values apart from the message on which a row's toolbar and reactions depend. */
  get rowInputs(): unknown[] {
    const { allowAction, reactions } = this.#context.host;
    return [this.#composer.mayWrite, mayReact(this.#context, this.#chat), allowAction, reactions?.join("\n")];
  }

  mayJoinReaction(message: Message, emoji: string): boolean {
    return mayJoinReaction(this.#context, this.#chat, message, emoji);
  }

  findOwnReaction({ reactions }: Message): string | undefined {
    return reactions.find((each) => each.uid === this.#context.client.uid)?.emoji;
  }

  /** Sets the user's reaction, or takes it back if it is this one. */
  toggleReaction(message: Message, emoji: string): Promise<void> {
    return this.#chat.react(message, this.findOwnReaction(message) === emoji ? "" : emoji);
  }

  /** Draws the toolbar. Keyboards and screen readers skip its shortcuts, because the menu has them too. */
  drawToolbar(message: Message, isTabStop: boolean): VNode {
    const { words, notices } = this.#context;
    const names = this.#listActions(message);
    const [emoji = ""] = listReactions(this.#context);
    const shortcut = { tabindex: -1, "aria-hidden": true, onmousedown: (event: Event) => event.preventDefault() };
    const like = () => notices.attempt(() => this.toggleReaction(message, emoji));
    const reply = () => this.#composer.begin({ replyTo: message });
    return h(
      "div.toolbar",
      {},
      names.includes("react") && h("button.round.clipped", { ...shortcut, onclick: like }, emoji),
      names.includes("reply") && drawIconButton("reply", words.get("reply"), { ...shortcut, onclick: reply }),
      names.includes("replyInThread") &&
        drawIconButton("thread", words.get("replyInThread"), { ...shortcut, onclick: () => this.#openThread(message) }),
      drawIconButton("more", words.get("messageActions"), {
        class: "more",
        tabindex: isTabStop ? 0 : -1,
        "aria-haspopup": "menu",
        "aria-description": words.get("preview", {
          name: words.nameUser(message.fromUid),
          text: words.summarize(message),
        }),
        onclick: (event: Event) => this.#openMenu(message, event.currentTarget as HTMLElement),
      }),
    );
  }

  drawFailure(message: Message, mayRetry: boolean): VNode {
    const { words } = this.#context;
    const needsConsent = errorCode(message.error) === "may_have_position";
    // A message that fails again shows its new error.
    const retry = () => this.#chat.retry(message, needsConsent ? { media: "original" } : {}).catch(() => {});
    const edit = () => this.#composer.begin({ edited: message });
    return h(
      "p.outcome.bad",
      {},
      h("span", { role: "alert" }, words.get("notSentBecause", { reason: words.describeError(message.error) })),
      this.#composer.mayEdit(message) && h("button.pill", { key: "edit", onclick: edit }, words.get("edit")),
      mayRetry && h("button.pill", { onclick: retry }, words.get(needsConsent ? "sendAnyway" : "retry")),
      isAllowedOn(this.#context, "discard", this.#chat, message) &&
        h("button.pill", { onclick: () => this.#chat.discard(message) }, words.get("discard")),
    );
  }

  /** Draws what a message waits for, and a way to end an upload, which holds up the later messages. */
  drawWaiting(message: Message): Child {
    const { words } = this.#context;
    const { content, waitsFor } = message;
    const isUpload = [FILE, IMAGE].includes(content.type) && !content.url;
    const mayCancel = isUpload && isAllowedOn(this.#context, "discard", this.#chat, message);
    // The button appears where a double click on the recorder's "Send" ends.
    const cancel = ({ detail }: MouseEvent) => detail > 1 || this.#chat.discard(message);
    return (
      (waitsFor || mayCancel) &&
      h(
        "p.outcome.waiting",
        {},
        waitsFor && h("span", {}, words.get("waitingForUpload")),
        mayCancel && h("button.pill", { key: "cancel", onclick: cancel }, words.get("cancel")),
      )
    );
  }

  #listActions(message: Message) {
    return listMessageActions(this.#context, this.#chat, message, {
      mayWrite: this.#composer.mayWrite,
      mayEdit: this.#composer.mayEdit(message),
      canCopy: findClipboard(this.#context.host) !== undefined,
    });
  }

  #openThread(root: Message): void {
    this.#context.open(this.#chat.thread(root));
  }

  #openMenu(message: Message, anchor: HTMLElement): void {
    const { host, words, menu } = this.#context;
    const detail = { message, items: [] as MenuItem[] };
    host.dispatchEvent(new CustomEvent("messagemenu", { bubbles: true, detail }));
    const ofApp = detail.items.map(({ label, run }) => ({ label: `${label}`, run: () => run?.() }));
    const actions = this.#listActions(message);
    const choices = (actions.includes("react") ? listReactions(this.#context) : []).map((emoji) => ({
      label: emoji,
      isChecked: this.findOwnReaction(message) === emoji,
      run: () => this.toggleReaction(message, emoji),
    }));
    const names = actions.filter((name) => name !== "react");
    const byName = this.#createItems(message, anchor);
    const items = [
      ...names.filter((name) => !LAST_ACTIONS.includes(name)).map((name) => byName[name]),
      ...ofApp,
      ...names.filter((name) => LAST_ACTIONS.includes(name)).map((name) => byName[name]),
    ];
    if (items.length + choices.length > 0) {
      menu.open({ anchor, label: words.get("messageActions"), choices, items });
    }
  }

  #createItems(message: Message, anchor: HTMLElement) {
    const { host, words, menu, notices } = this.#context;
    const chat = this.#chat;
    const clipboard = findClipboard(host);
    const copy = () => clipboard?.writeText(message.text).then(() => notices.confirm("copied"));
    const removal = { icon: "recall", isDangerous: true } as const;
    const recall = { ...removal, label: words.get("recall"), run: () => chat.recall(message) };
    return {
      reply: { label: words.get("reply"), icon: "reply", run: () => this.#composer.begin({ replyTo: message }) },
      replyInThread: { label: words.get("replyInThread"), icon: "thread", run: () => this.#openThread(message) },
      copy: { label: words.get("copy"), icon: "copy", run: copy },
      edit: { label: words.get("edit"), icon: "edit", run: () => this.#composer.begin({ edited: message }) },
      pin: { label: words.get("pin"), icon: "pin", run: () => chat.pin(message) },
      unpin: { label: words.get("unpin"), icon: "pin", run: () => chat.unpin(message) },
      discard: { ...removal, label: words.get("discard"), run: () => chat.discard(message) },
      report: { label: words.get("report"), icon: "report", run: () => this.#askForReason(message, anchor) },
      recall: { ...recall, run: () => menu.ask(anchor, words.get("confirmRecall"), [recall]) },
      ...createBlockItems(this.#context, message.fromUid, anchor),
    } as const;
  }

  #askForReason(message: Message, anchor: HTMLElement): void {
    const { words, menu, notices } = this.#context;
    const answers = Object.entries(REPORT_REASONS).map(([why, text]) => ({
      label: words.get(text),
      icon: "report" as const,
      run: () => this.#chat.report(message, why).then(() => notices.confirm("reported")),
    }));
    menu.ask(anchor, words.get("confirmReport"), answers);
  }
}
