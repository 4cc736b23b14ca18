/** The files of a draft. The user picks, pastes or drops them, and can remove them before sending. */
import type { Chat } from "../../wukong-client.js";
import type { Context } from "../context.js";
import { drawIconButton } from "../controls.js";
import { type Child, h, type VNode } from "../dom.js";
import { drawIcon } from "../icons.js";
import { toLine } from "../text-model/characters.js";
import { type Draft, getDraft } from "./draft.js";
import { checkFile, createDraftFile, type DraftFile } from "./draft-file.js";
import { drawThumbnail } from "./thumbnails.js";

/** The text `tooManyFiles` names this number. */
const FILES_LIMIT_COUNT = 10;

function listNames(files: DraftFile[]): string {
  const names = files.slice(0, FILES_LIMIT_COUNT).map((each) => toLine(each.file.name));
  return names.join(", ");
}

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
    if (!this.#isEnabled || files.length === 0) {
      return undefined;
    }
    const list = h("ul.files", {}, ...files.map(this.#drawFile));
    return h("div.picked", {}, list, files.some((each) => each.mayShrink) && this.#drawFullSize());
  }

  /** Asks whether to send the files that may keep their position. */
  drawQuestion(submit: () => void): Child {
    const { words } = this.#context;
    const files = this.#draft.files.filter((each) => each.needsConsent);
    if (files.length === 0 || this.#draft.editing) {
      return undefined;
    }
    const question = words.get(files.length > 1 ? "confirmPositions" : "confirmPosition", { names: listNames(files) });
    const consent = () => {
      for (const file of files) {
        file.needsConsent = false;
        file.hasConsent = true;
      }
      submit();
      this.#context.focusChat();
    };
    return h(
      "div.consent",
      { role: "group", "aria-labelledby": "consent", tabindex: -1 },
      h("p", { id: "consent", role: "alert" }, question),
      h(
        "div",
        {},
        h("button.pill", { onclick: () => this.#remove(files) }, words.get("leaveOut")),
        h("button.pill", { onclick: consent }, words.get("sendAnyway")),
      ),
    );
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
    const draft = this.#draft;
    const files = [...added].map((file) => createDraftFile(file, true));
    draft.problem = undefined;
    // Only the check tells whether a photo will shrink below the limit.
    const refused = draft.isFullSize ? this.#reportTooLarge(files) : [];
    const fitting = files.filter((each) => !refused.includes(each));
    const accepted = fitting.slice(0, Math.max(FILES_LIMIT_COUNT - draft.files.length, 0));
    if (accepted.length < fitting.length) {
      this.#context.notices.confirm("tooManyFiles");
    }
    draft.files.push(...accepted);
    void this.#check(accepted);
    this.#context.focus("textarea");
  }

  async #check(files: DraftFile[]): Promise<void> {
    const results = await Promise.all(files.map((each) => checkFile(this.#context.client, each.file)));
    for (const [index, file] of files.entries()) {
      Object.assign(file, results[index], { isChecking: false });
    }
    const draft = this.#draft;
    // The outbox applies the limit to the files that it has.
    draft.removeFiles(this.#reportTooLarge(files.filter((each) => !each.mayShrink && draft.files.includes(each))));
    draft.notify();
    // If the user has opened another chat, the list shows whether this chat's messages are held up.
    this.#context.redraw();
  }

  /** Returns the files that exceed the server's limit, and names them to the user. */
  #reportTooLarge(files: DraftFile[]): DraftFile[] {
    const limitBytes = this.#context.client.maxFileBytes;
    const large = files.filter((each) => each.file.size > limitBytes);
    if (large.length > 0) {
      const text = large.length > 1 ? "filesTooLarge" : "fileTooLarge";
      this.#draft.problem = (words) => words.addFileLimit(words.get(text, { names: listNames(large) }), limitBytes);
    }
    return large;
  }

  #drawFullSize(): VNode {
    const draft = this.#draft;
    const onclick = () => {
      draft.problem = undefined;
      draft.isFullSize = !draft.isFullSize && this.#reportTooLarge(draft.files).length === 0;
      this.#context.redraw();
    };
    const props = { role: "switch", "aria-checked": draft.isFullSize, onclick };
    return h("button.full-size", props, this.#context.words.get("fullSize"));
  }

  #drawFile = (draftFile: DraftFile): VNode => {
    const { file, needsConsent } = draftFile;
    const name = toLine(file.name);
    return h(
      "li",
      { class: needsConsent && "bad" },
      drawThumbnail(this.#draft, file) ?? drawIcon(file.type.startsWith("image/") ? "picture" : "file"),
      h("span.clipped", {}, name),
      drawIconButton("close", this.#context.words.get("removeFile", { name }), {
        onclick: () => this.#remove([draftFile]),
      }),
    );
  };

  #remove(files: DraftFile[]): void {
    this.#draft.removeFiles(files);
    this.#context.focus("textarea");
  }
}
