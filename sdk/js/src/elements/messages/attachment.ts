/** The pictures, players and files of a chat's messages, and the viewer that shows a whole picture. */
import type { Chat, Message } from "../../wukong-client.js";
import type { Context } from "../context.js";
import { drawIconButton } from "../controls.js";
import { type Child, h, type VNode } from "../dom.js";
import { drawIcon } from "../icons.js";
import { type Attachment, describeAttachment, type Picture } from "./attachment-model.js";
import { LoadFailures } from "./load-failures.js";
import { Players } from "./players.js";
import { findCurrent } from "./positions.js";

export const EXTERNAL_LINK = { target: "_blank", rel: "noopener noreferrer" };

export class Attachments {
  readonly failures: LoadFailures;
  readonly players = new Players();
  #context: Context;
  #chat: Chat;
  #viewed: Message | undefined;
  #dialog: HTMLDialogElement | undefined;
  /** The user has chosen a picture since the last drawing. */
  #isOpening = false;

  constructor(context: Context, chat: Chat) {
    this.#context = context;
    this.#chat = chat;
    this.failures = new LoadFailures(context);
  }

  close(): void {
    this.failures.clear();
    this.players.close();
  }

  /** Whether the viewer covers the messages. */
  get isViewing(): boolean {
    return this.#viewed !== undefined;
  }

  /** Draws the attachment in its bubble. */
  draw(message: Message): Child {
    const shown = this.#describe(message);
    if (!shown) {
      return undefined;
    }
    if (shown.kind === "picture") {
      return this.#drawPreview(message, shown);
    }
    return h(
      "div.attachment",
      { class: shown.kind !== "download" && "player" },
      shown.kind !== "download" && this.players.draw(message, shown, () => this.failures.add(message)),
      drawLink(message, shown),
      this.#drawFailure(message),
    );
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
    const { words } = this.#context;
    const saving = { href: shown.href, ...EXTERNAL_LINK, title: words.get("download") };
    return h(
      "dialog",
      {
        ref: this.#setDialog,
        "aria-label": shown.name,
        onclick: () => this.#dialog?.close(),
        onclose: this.closeViewer,
      },
      h("img", { alt: shown.name, src: shown.src }),
      drawIconButton("close", words.get("close"), {}),
      message?.image?.isStored && h("a.round", { ...saving, "aria-label": saving.title }, drawIcon("download")),
    );
  }

  onDrawn(): void {
    this.players.onDrawn();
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

  #describe(message: Message): Attachment | undefined {
    return describeAttachment(this.#context, message, this.failures.find(message));
  }

  #drawFailure(message: Message): Child {
    const { words } = this.#context;
    const failure = this.failures.find(message);
    const onclick = () => this.failures.retry(message);
    return (
      failure &&
      message.state === "sent" &&
      h(
        "p.load-failure",
        {},
        h("span", {}, words.get(failure)),
        failure !== "fileDeleted" && h("button.pill", { onclick }, words.get("retry")),
      )
    );
  }

  #drawPreview(message: Message, { name, src, widthPx, heightPx }: Picture): VNode {
    const style = { width: `${widthPx}px`, aspectRatio: `${widthPx} / ${heightPx}` };
    const onclick = () => {
      this.#viewed = message;
      this.#isOpening = true;
      this.#context.redraw();
    };
    const picture = h("img", { alt: name, loading: "lazy", src, onerror: () => this.failures.add(message) });
    return h("div.picture", {}, h("button.preview", { style, "aria-haspopup": "dialog", onclick }, picture));
  }
}

function drawLink({ image, file }: Message, { kind, name, href, details }: Attachment): VNode {
  return h(
    "a.file",
    href ? { href, ...EXTERNAL_LINK } : {},
    kind === "download" && drawIcon(image ? "picture" : "file"),
    h("span.title", {}, h("strong.clipped", {}, name), h("small", {}, details)),
    href && (image ?? file)?.isStored && drawIcon("download"),
  );
}
