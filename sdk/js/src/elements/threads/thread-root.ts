/** The root above a thread's replies. It is a message of the thread's chat, which also has its files and its actions. */
import type { Message, Thread } from "../../wukong-client.js";
import { Attachments } from "../attachments/attachment.js";
import type { Context } from "../context.js";
import { type Child, h, type VNode } from "../dom.js";
import { MessageActions, type MessageField } from "../messages/actions.js";
import { Rows } from "../messages/rows.js";
import { describeReplyCount } from "./summary-line.js";

/** Quotes and edits of the root belong in the chat's message field, which the thread may cover. */
const NO_FIELD: MessageField = { mayWrite: false, mayEdit: () => false, begin() {} };

export class ThreadRoot {
  readonly attachments: Attachments;
  #context: Context;
  #thread: Thread;
  #rows: Rows;

  constructor(context: Context, thread: Thread) {
    const { parent } = thread;
    const jumpTo = (messageSeq: number) =>
      context.host.showMessage({ channelId: parent.id, channelType: parent.type, messageSeq });
    this.attachments = new Attachments(context, parent, () => (thread.root ? [thread.root] : []));
    this.#context = context;
    this.#thread = thread;
    this.#rows = new Rows(context, parent, new MessageActions(context, parent, NO_FIELD, jumpTo), this.attachments);
  }

  get message(): Message | undefined {
    return this.#thread.root;
  }

  close(): void {
    this.#rows.close();
    this.attachments.close();
  }

  draw(): VNode {
    const { words } = this.#context;
    const { root, summary, isLoaded, error } = this.#thread;
    const count = summary?.replyCount ?? 0;
    this.attachments.failures.followConnection();
    const rows = this.#rows.draw(root ? [root] : [], undefined, 0);
    return h(
      "div.root",
      {},
      root ? h("ul", {}, ...rows) : isLoaded && !error && h("p.no-root", {}, words.get("missing")),
      count > 0 && h("p.divider", {}, describeReplyCount(words, count)),
    );
  }

  drawViewer(): Child {
    return this.attachments.viewer.draw(this.#rows.isLeftToElement);
  }
}
