/** The recorder of voice messages: its button, and the bar above the message field. */
import type { Chat } from "../../wukong-client.js";
import { type Context, hasFeature } from "../context.js";
import { drawIconButton } from "../controls.js";
import { type Child, h } from "../dom.js";
import { drawIcon } from "../icons.js";
import type { TextName } from "../options.js";
import { formatLength } from "../texts/words.js";
import { findWindow } from "../windows.js";
import { type Draft, getDraft } from "./draft.js";
import { Recording } from "./recording.js";
import { sendRecording } from "./submit.js";

function describeState({ state, isAtLimit }: Recording): TextName {
  if (state === "stopped") {
    return isAtLimit ? "recordingAtLimit" : "recordingStopped";
  }
  return state === "running" ? "recording" : "recordingStarts";
}

export class Recorder {
  #context: Context;
  #chat: Chat;
  #draft: Draft;
  #onSent: () => void;
  /** The latest one that was started here. Another element may show the same draft. */
  #started: Recording | undefined;
  #bar: HTMLElement | undefined;

  constructor(context: Context, chat: Chat, onSent: () => void) {
    this.#context = context;
    this.#chat = chat;
    this.#draft = getDraft(context.client, chat);
    this.#onSent = onSent;
  }

  get #isEnabled(): boolean {
    return hasFeature(this.#context, "voice") && this.#context.client.canSendFiles && !this.#draft.editing;
  }

  /** Stops the recording, which stays in its chat's draft. */
  interrupt(): void {
    this.#started?.stop();
  }

  /** The microphone is on only while the user can see the recorder. */
  onDrawn(): void {
    if (!this.#started || this.#started.state === "stopped") {
      return;
    }
    if (!this.#isEnabled || !this.#bar?.checkVisibility({ opacityProperty: true, visibilityProperty: true })) {
      this.interrupt();
    }
  }

  drawButton(): Child {
    const label = this.#context.words.get("record");
    const props = { class: "record", disabled: Boolean(this.#draft.recording), onclick: this.#start };
    return this.#isEnabled && drawIconButton("microphone", label, props);
  }

  drawBar(): Child {
    const { words } = this.#context;
    const { recording, editing } = this.#draft;
    if (!recording || editing) {
      return undefined;
    }
    const { second, state } = recording;
    const onkeydown = (event: KeyboardEvent) => {
      if (event.key === "Escape") {
        event.stopPropagation();
        this.#discard();
      }
    };
    return h(
      `div.recorder.${state}`,
      { ref: this.#setBar, role: "group", "aria-label": words.get("voiceMessage"), onkeydown },
      drawIcon("microphone"),
      h("strong", { role: "timer" }, formatLength(second)),
      h("span.state", { role: "status" }, words.get(describeState(recording))),
      drawIconButton("recall", words.get("discardRecording"), { onclick: this.#discard }),
      drawIconButton("send", words.get("sendRecording"), {
        class: "primary",
        "aria-disabled": second === 0,
        onclick: () => second > 0 && this.#send(recording),
      }),
    );
  }

  #setBar = (bar: HTMLElement): void => {
    this.#bar = bar;
  };

  #start = async (): Promise<void> => {
    const draft = this.#draft;
    // The microphone would record them.
    for (const player of this.#context.host.shadowRoot?.querySelectorAll<HTMLMediaElement>("audio, video") ?? []) {
      player.pause();
    }
    const recording = new Recording(findWindow(this.#context.host), draft.notify);
    this.#started = draft.recording = recording;
    draft.problem = undefined;
    this.#context.focus(".recorder .primary");
    const result = await recording.result;
    if (typeof result !== "object" && draft.recording === recording) {
      draft.recording = undefined;
      draft.problem = result && ((words) => words.get(result));
      this.#moveFocusOut(".record");
      draft.notify();
    }
  };

  #discard = (): void => {
    this.#draft.discardRecording();
    this.#context.focusChat();
  };

  async #send(recording: Recording): Promise<void> {
    recording.stop();
    const sound = await recording.result;
    // A second click comes before the recorder has written the file.
    if (typeof sound === "object" && this.#draft.recording === recording) {
      sendRecording(this.#context, this.#chat, recording, sound);
      this.#onSent();
      this.#context.focusChat();
    }
  }

  /** Keeps the focus in the composer when the bar goes, unless the user has moved on. */
  #moveFocusOut(selector: string): void {
    if (this.#context.host.shadowRoot?.activeElement?.closest(".recorder")) {
      this.#context.focus(selector);
    }
  }
}
