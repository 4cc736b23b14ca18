/** The pictures, players and files in the bubbles of a chat. */
import type { Chat, Message } from "../../wukong-client.js";
import type { Context } from "../context.js";
import { EXTERNAL_LINK } from "../controls.js";
import { type Child, h, type VNode } from "../dom.js";
import { drawIcon } from "../icons.js";
import { type Download, describeAttachment, type Picture } from "./attachment-model.js";
import { LoadFailures } from "./load-failures.js";
import { PictureLoader } from "./picture-loader.js";
import { drawAudio, drawVideo } from "./player-controls.js";
import { Players } from "./players.js";
import { Viewer } from "./viewer.js";

export class Attachments {
  readonly failures: LoadFailures;
  readonly players: Players;
  readonly viewer: Viewer;
  #context: Context;
  #pictures = new PictureLoader(true);

  /** listMessages: returns the messages whose pictures the viewer pages through. */
  constructor(context: Context, chat: Chat, listMessages = () => chat.messages) {
    this.#context = context;
    this.failures = new LoadFailures(context, chat);
    this.players = new Players(this.failures, this.#pictures, context.redraw);
    this.viewer = new Viewer(context, chat, listMessages);
  }

  close(): void {
    this.failures.clear();
    this.players.close();
    this.#pictures.close();
    this.viewer.close();
  }

  onMoved(): void {
    this.#pictures.onMoved();
    // A dialog that has moved is no longer modal.
    this.viewer.hide();
  }

  onDrawn(): void {
    this.players.onDrawn();
    this.#pictures.onDrawn();
    this.viewer.onDrawn();
  }

  /** Returns all that `draw` shows apart from the message. */
  listInputs(message: Message): unknown[] {
    return [this.failures.find(message), this.players.find(message)];
  }

  draw(message: Message): Child {
    const shown = describeAttachment(this.#context, message, this.failures.find(message));
    switch (shown?.kind) {
      case "picture":
        return this.#drawPreview(message, shown);
      case "video":
        return drawVideo(this.#context.words, this.players, message, shown);
      case "audio":
        return drawAudio(this.#context.words, this.players, message, shown);
      case "download":
        return h("div.attachment", {}, drawLink(message, shown), this.failures.drawNotice(message, shown.failure));
      default:
        return undefined;
    }
  }

  #drawPreview(message: Message, { name, src, cover, widthPx, heightPx }: Picture): VNode {
    const style = { width: `${widthPx}px`, aspectRatio: `${widthPx} / ${heightPx}` };
    const onclick = (event: Event) => this.viewer.show(message, event.currentTarget as HTMLElement);
    const picture = this.#pictures.draw(cover ?? src, {
      alt: name,
      class: !(message.image?.width && message.image.height) && "whole",
      onerror: () => this.failures.add(message, { isCover: Boolean(cover) }),
    });
    return h("div.picture", {}, h("button.preview", { style, "aria-haspopup": "dialog", onclick }, picture));
  }
}

function drawLink({ image, file }: Message, { name, href, details }: Download): VNode {
  return h(
    "a.file",
    href ? { href, ...EXTERNAL_LINK } : {},
    drawIcon(image ? "picture" : "file"),
    h("span.title", {}, h("strong.clipped", {}, name), h("small", {}, details)),
    href && (image ?? file)?.isStored && drawIcon("download"),
  );
}
