/** The pictures and files of a chat's messages, and the viewer that shows a whole picture. */
import type { Chat, Message } from "../../wukong-client.js";
import type { Context } from "../context.js";
import { drawIconButton } from "../controls.js";
import { type Child, h, type VNode } from "../dom.js";
import { drawIcon } from "../icons.js";
import { type Download, describeAttachment, type Picture } from "./attachment-model.js";
import { findCurrent } from "./positions.js";

export const EXTERNAL_LINK = { target: "_blank", rel: "noopener noreferrer" };

export class Attachments {
  #context: Context;
  #chat: Chat;
  /** The payloads whose pictures the browser has failed to draw. An edit brings a new payload, and a reaction none. */
  #broken = new WeakSet<object>();
  #wasConnected = true;
  #viewed: Message | undefined;
  #dialog: HTMLDialogElement | undefined;
  /** The user has chosen a picture since the last drawing. */
  #isOpening = false;

  constructor(context: Context, chat: Chat) {
    this.#context = context;
    this.#chat = chat;
  }

  /** Whether the viewer covers the messages. */
  get isViewing(): boolean {
    return this.#viewed !== undefined;
  }

  isBroken({ content }: Message): boolean {
    return this.#broken.has(content);
  }

  /** Tries the broken pictures again after a reconnect, because the browser doesn't say why one has failed. */
  followConnection(): void {
    const isConnected = this.#context.client.state === "connected";
    if (isConnected && !this.#wasConnected) {
      this.#broken = new WeakSet();
    }
    this.#wasConnected = isConnected;
  }

  /** Draws the attachment in its bubble. */
  draw(message: Message): Child {
    const shown = this.#describe(message);
    return shown?.kind === "picture" ? this.#drawPreview(message, shown) : shown && drawDownload(message, shown);
  }

  /** Draws the viewer while its message has the picture. It is no part of the row, which new messages displace. */
  drawViewer(): Child {
    const message = this.#viewed && findCurrent(this.#chat.messages, this.#viewed);
    const shown = message && this.#describe(message);
    if (shown?.kind !== "picture") {
      this.#viewed = undefined;
      return undefined;
    }
    this.#viewed = message;
    return h(
      "dialog",
      {
        ref: this.#setDialog,
        "aria-label": shown.name,
        onclick: () => this.#dialog?.close(),
        onclose: this.closeViewer,
      },
      h("img", { alt: shown.name, src: shown.src }),
      drawIconButton("close", this.#context.words.get("close"), {}),
    );
  }

  onDrawn(): void {
    // Only a dialog that is in the page can open.
    if (this.#isOpening && this.#dialog?.isConnected) {
      this.#dialog.showModal();
    }
    this.#isOpening = false;
  }

  readonly closeViewer = (): void => {
    this.#viewed = undefined;
    this.#context.redraw();
  };

  #setDialog = (dialog: HTMLDialogElement): void => {
    this.#dialog = dialog;
  };

  #describe(message: Message): Picture | Download | undefined {
    return describeAttachment(this.#context, message, this.isBroken(message));
  }

  #drawPreview(message: Message, { name, src, widthPx, heightPx }: Picture): VNode {
    const style = { width: `${widthPx}px`, aspectRatio: `${widthPx} / ${heightPx}` };
    const onclick = () => {
      this.#viewed = message;
      this.#isOpening = true;
      this.#context.redraw();
    };
    const onerror = () => {
      this.#broken.add(message.content);
      this.#context.redraw();
    };
    const picture = h("img", { alt: name, loading: "lazy", src, onerror });
    return h("div.picture", {}, h("button.preview", { style, "aria-haspopup": "dialog", onclick }, picture));
  }
}

function drawDownload({ image }: Message, { name, href, details }: Download): VNode {
  return h(
    "a.file",
    href ? { href, ...EXTERNAL_LINK } : {},
    drawIcon(image ? "picture" : "file"),
    h("span.title", {}, h("strong.clipped", {}, name), h("small", {}, details)),
  );
}
