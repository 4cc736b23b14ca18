/** The scrolling list of a chat's messages. It decides where to scroll, and when to load more. */
import type { Chat, Message, Thread } from "../../wukong-client.js";
import { offersThreads } from "../action-rules.js";
import { Attachments } from "../attachments/attachment.js";
import type { Composer } from "../composer/composer.js";
import type { Context } from "../context.js";
import { drawBadge, drawIconButton, drawSpinner } from "../controls.js";
import { type Child, h, type VNode } from "../dom.js";
import { drawIcon } from "../icons.js";
import { handleListKey } from "../list-keys.js";
import { ThreadRoot } from "../threads/thread-root.js";
import { findWindow } from "../windows.js";
import { MessageActions } from "./actions.js";
import { Announcer } from "./announcer.js";
import { createLongPress } from "./long-press.js";
import { Pager } from "./pager.js";
import { findLastStored } from "./positions.js";
import { ReadMarker } from "./read-marker.js";
import { ReadProgress } from "./read-progress.js";
import { Rows } from "./rows.js";
import { Scroller } from "./scroller.js";

/** Room above the first unread bubble for the lines of the day and of new messages, and the sender's name. */
const UNREAD_OFFSET_PX = 100;
/** Room above a running player for the sender's name. */
const PLAYER_OFFSET_PX = 32;
const NEAR_EDGE_PX = 400;
/** The search for the first unread message reads past this many pages of recalled ones. */
const RECALLED_PAGES_LIMIT_COUNT = 10;

export class MessageList {
  #context: Context;
  #chat: Chat;
  #scroller: Scroller;
  #progress: ReadProgress;
  #marker: ReadMarker;
  #attachments: Attachments;
  #rows: Rows;
  /** Only a thread has it. */
  #root: ThreadRoot | undefined;
  #older: Pager;
  #newer: Pager;
  #announcer: Announcer;
  #longPress = createLongPress();
  /** Counts the jumps, of which only the last may scroll. */
  #jumpsCount = 0;
  /** While the list is on its way to another position, the visible messages don't count. */
  #isJumping = false;
  /** Describes the last search for unread messages, so that one that fails is repeated only after a change. */
  #lastSearch = "";
  #isDrawnAtEnd = true;

  constructor(context: Context, chat: Chat, composer: Composer) {
    this.#context = context;
    this.#chat = chat;
    this.#scroller = new Scroller(context.host, context.redraw);
    this.#progress = new ReadProgress(context.client, chat);
    this.#marker = new ReadMarker(context, chat, this.#progress);
    this.#attachments = new Attachments(context, chat);
    this.#rows = new Rows(context, chat, new MessageActions(context, chat, composer, this.jumpTo), this.#attachments);
    this.#root = chat.parent && new ThreadRoot(context, chat as Thread);
    this.#older = new Pager(context, "olderMessages", () => chat.loadOlder());
    this.#newer = new Pager(context, "newerMessages", () => chat.loadNewer());
    this.#announcer = new Announcer(context, chat);
  }

  close(): void {
    this.#jumpsCount++;
    this.#scroller.close();
    this.#marker.close();
    this.#rows.close();
    this.#root?.close();
    this.#attachments.close();
  }

  onMoved(): void {
    this.#scroller.onMoved();
    this.#marker.close();
    this.#marker = new ReadMarker(this.#context, this.#chat, this.#progress);
    this.#attachments.onMoved();
    this.#root?.attachments.onMoved();
  }

  /** Scrolls to a message, and highlights it. */
  readonly jumpTo = async (seq: number): Promise<void> => {
    const { notices } = this.#context;
    await notices.attempt(async () => {
      const findTarget = async () => this.#chat.messages.find((each) => each.messageSeq >= seq);
      if (!(await this.#seek(seq, this.#scroller.heightPx / 3, findTarget))) {
        return;
      }
      if (this.#chat.messages.some((each) => each.messageSeq === seq)) {
        this.#rows.targetSeq = seq;
        this.#context.focus(".target");
      } else {
        notices.showError({ code: "message_not_found" });
      }
    });
  };

  goToEnd(): void {
    this.#jumpsCount++;
    this.#chat.jumpToEnd();
    this.#isJumping = false;
    this.#progress.passAll();
    this.#attachments.players.stopWatching();
    this.#rows.targetSeq = undefined;
    this.#scroller.moveTo();
    this.#context.redraw();
  }

  draw(): VNode {
    const { words, redraw, notices } = this.#context;
    const { messages, hasOlder, hasNewer, isLoaded } = this.#chat;
    const scroller = this.#scroller;
    this.#progress.forgetLost();
    if (scroller.measure() && scroller.isAtEnd) {
      // The user has not scrolled past the messages that have come since the last drawing.
      this.#progress.pass(findLastStored(scroller.drawn)?.messageSeq ?? 0);
      this.#attachments.players.stopWatching();
    }
    this.#attachments.failures.followConnection();
    this.#isDrawnAtEnd = scroller.isAtEnd;
    this.#stopAtPlayer();
    this.#stopAtUnseen();
    const start = scroller.select(messages, hasNewer);
    const root = hasOlder || start > 0 ? undefined : this.#root;
    const log = h(
      "div.log",
      {
        ref: scroller.setLog,
        class: this.#isDrawnAtEnd && "at-end",
        tabindex: 0,
        role: "log",
        "aria-live": "off",
        "aria-label": words.get(this.#root ? "replies" : "messages"),
        "aria-busy": !isLoaded && messages.length === 0 && !notices.isBanned,
        onscroll: () => scroller.hasScrolled && redraw(),
        onkeydown: (event: KeyboardEvent) => handleListKey(event, ".more", () => this.goToEnd()),
        ...this.#longPress,
      },
      root?.draw(),
      hasOlder && start === 0 && this.#older.draw(),
      this.#drawHint(),
      h(
        "ol",
        { ref: scroller.setList },
        ...this.#rows.draw(scroller.drawn, root?.message ?? messages[start - 1], this.#progress.lineSeq),
      ),
      hasNewer && this.#newer.draw(),
    );
    return h(
      "div.history",
      { class: offersThreads(this.#context, this.#chat) && "with-threads" },
      log,
      !this.#isDrawnAtEnd && this.#drawEndButton(),
      this.#announcer.draw(),
      this.#attachments.viewer.draw(this.#rows.isLeftToElement),
      this.#root?.drawViewer(),
    );
  }

  onDrawn(): void {
    const { messages, hasOlder, hasNewer } = this.#chat;
    const scroller = this.#scroller;
    scroller.restore();
    this.#attachments.onDrawn();
    this.#root?.attachments.onDrawn();
    if (scroller.isAtEnd !== this.#isDrawnAtEnd) {
      this.#marker.pause();
      findWindow(this.#context.host).requestAnimationFrame(this.#context.redraw);
    }
    if (this.#isJumping || this.#attachments.viewer.isOpen || this.#root?.attachments.viewer.isOpen) {
      this.#marker.pause();
    } else {
      this.#marker.watch(scroller.rows, scroller.drawn);
    }
    const [first, last] = [scroller.drawn[0], scroller.drawn.at(-1)];
    const mayLoad = scroller.heightPx > 0 && !this.#isJumping;
    this.#older.update(first, mayLoad && hasOlder && first === messages[0] && scroller.abovePx < NEAR_EDGE_PX);
    this.#newer.update(last, mayLoad && hasNewer && last === messages.at(-1) && scroller.belowPx < NEAR_EDGE_PX);
  }

  /** Keeps a running player on the screen. New messages would push it out of the page, which ends it. */
  #stopAtPlayer(): void {
    const { watched } = this.#attachments.players;
    if (watched && this.#scroller.isAtEnd && !this.#isJumping) {
      this.#scroller.moveTo(watched, PLAYER_OFFSET_PX);
    }
  }

  /**
   * Keeps the first unseen message on the screen, because a mark at the end would cover it. If all later ones fit below
   * it, the list is still at its end.
   */
  #stopAtUnseen(): void {
    if (this.#isJumping) {
      return;
    }
    const { unseenSeq, firstUnseen, lacksUnseen } = this.#progress;
    if (firstUnseen && this.#scroller.isAtEnd) {
      this.#scroller.moveTo(firstUnseen, UNREAD_OFFSET_PX);
    }
    const search =
      lacksUnseen && !this.#chat.hasNewer ? `${unseenSeq} ${this.#context.client.state === "connected"}` : "";
    if (search && search !== this.#lastSearch) {
      // After a failure, the list stays at the oldest message that it has.
      this.#seek(unseenSeq, UNREAD_OFFSET_PX, this.#loadFirstUnseen).catch(() => {});
    }
    this.#lastSearch = search;
  }

  #loadFirstUnseen = async (): Promise<Message | undefined> => {
    const chat = this.#chat;
    for (let count = 0; count < RECALLED_PAGES_LIMIT_COUNT && chat.hasNewer && !this.#progress.firstUnseen; count++) {
      await chat.loadNewer();
    }
    return this.#progress.firstUnseen ?? findLastStored(chat.messages);
  };

  /**
   * Loads the messages around a seq, and scrolls to the target among them. Resolves to false if the user has gone
   * elsewhere meanwhile.
   */
  async #seek(seq: number, offsetPx: number, findTarget: () => Promise<Message | undefined>): Promise<boolean> {
    const chat = this.#chat;
    const number = ++this.#jumpsCount;
    // A jump that is under way will replace the messages.
    const isAtHand = !this.#isJumping && chat.isLoaded && chat.messages.some((each) => each.messageSeq === seq);
    let target: Message | undefined;
    this.#isJumping = true;
    this.#marker.pause();
    try {
      if (!isAtHand) {
        await chat.jumpTo({ messageSeq: seq });
      }
      target = number === this.#jumpsCount ? await findTarget() : undefined;
    } finally {
      this.#isJumping &&= number !== this.#jumpsCount;
      this.#context.redraw();
    }
    if (number === this.#jumpsCount) {
      this.#progress.pass((target?.messageSeq ?? seq) - 1);
      this.#scroller.moveTo(target, offsetPx);
    } else if (!this.#isJumping && this.#scroller.isAtEnd) {
      chat.jumpToEnd();
    }
    return number === this.#jumpsCount;
  }

  #drawHint(): Child {
    const { client, words, notices } = this.#context;
    const { error, messages, isLoaded } = this.#chat;
    if (error) {
      return h("p.hint", {}, words.describeError(error));
    }
    if (messages.length > 0 || client.state === "stopped" || notices.isBanned) {
      return undefined;
    }
    const absence = words.get(this.#root ? "noReplies" : "noMessages");
    return isLoaded ? h("p.hint", {}, drawIcon("chat"), absence) : drawSpinner(words.get("loading"));
  }

  #drawEndButton(): VNode {
    const { words } = this.#context;
    const count = this.#chat.unread;
    return h(
      "div.to-end",
      {},
      count > 0 && drawBadge(count, words.get("unreadCount", { count })),
      drawIconButton("down", words.get("toEnd"), { onclick: () => this.goToEnd() }),
    );
  }
}
