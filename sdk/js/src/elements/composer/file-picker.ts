/** The files of a draft. The user picks, pastes or drops them, and can remove them before sending. */
import type { Chat } from "../../wukong-client.js";
import type { Context } from "../context.js";
import { drawIconButton } from "../controls.js";
import { type Child, h, type VNode } from "../dom.js";
import { drawIcon } from "../icons.js";
import { toLine } from "../text-model/characters.js";
import { type Draft, getDraft } from "./draft.js";

/** The text `tooManyFiles` names this number. */
const FILES_LIMIT_COUNT = 10;

export class FilePicker {
  #context: Context;
  #chat: Chat;
  #draft: Draft;

  constructor(context: Context, chat: Chat) {
    this.#context = context;
    this.#chat = chat;
    this.#draft = getDraft(context.client, chat);
  }

  get #isEnabled(): boolean {
    return this.#context.client.canSendFiles && this.#chat.mayPost && !this.#draft.editing;
  }

  drawButton(): Child {
    const onclick = (event: Event) => ((event.currentTarget as Element).nextElementSibling as HTMLElement).click();
    const onchange = (event: Event) => {
      const input = event.target as HTMLInputElement;
      this.#add(event, input.files);
      input.value = "";
    };
    const button = drawIconButton("attach", this.#context.words.get("attach"), { onclick });
    return (
      this.#isEnabled &&
      h("div.attach", {}, button, h("input", { type: "file", multiple: true, hidden: true, onchange }))
    );
  }

  drawFiles(): Child {
    const { files } = this.#draft;
    return this.#isEnabled && files.length > 0 && h("ul.files", {}, ...files.map(this.#drawFile));
  }

  readonly onDragOver = (event: DragEvent): void => {
    if (this.#isEnabled && event.dataTransfer?.types.includes("Files")) {
      event.preventDefault();
    }
  };

  readonly onDrop = (event: DragEvent): void => this.#add(event, event.dataTransfer?.files);

  readonly onPaste = (event: ClipboardEvent): void => {
    // Office programs add a picture of the copied text.
    if (!["text/plain", "text/html"].every((type) => event.clipboardData?.types.includes(type))) {
      this.#add(event, event.clipboardData?.files);
    }
  };

  #add(event: Event, added: FileList | null | undefined): void {
    if (!this.#isEnabled || !added?.length) {
      return;
    }
    event.preventDefault();
    const files = [...this.#draft.files, ...added];
    if (files.length > FILES_LIMIT_COUNT) {
      this.#context.notices.confirm("tooManyFiles");
    }
    this.#draft.files = files.slice(0, FILES_LIMIT_COUNT);
    this.#context.focus("textarea");
  }

  #drawFile = (file: File, index: number): VNode => {
    const name = toLine(file.name);
    const onclick = () => {
      this.#draft.files.splice(index, 1);
      this.#context.focus("textarea");
    };
    return h(
      "li",
      {},
      drawIcon(file.type.startsWith("image/") ? "picture" : "file"),
      h("span.clipped", {}, name),
      drawIconButton("close", this.#context.words.get("removeFile", { name }), { onclick }),
    );
  };
}
