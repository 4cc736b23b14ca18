/** The playback of audio and video. One plays at a time, none outlasts its row, and a new key interrupts none. */
import type { Message } from "../../wukong-client.js";
import { type Child, h, type Props } from "../dom.js";
import { type Player, withoutKey } from "./attachment-model.js";
import type { LoadFailures } from "./load-failures.js";
import type { PictureLoader } from "./picture-loader.js";

const NETWORK_ERROR_CODE = 2;
const HAVE_FUTURE_DATA = 3;
/** WebKit knows the size of a video only after its first frames. */
const FIRST_FRAME_S = 0.3;
/** Systems also give these types to files with only sound, and browsers that open them decode their pictures. */
const MAY_BE_SOUND = /^video\/(webm|ogg)/;
const STATE_EVENTS = ["onpause", "onplaying", "onwaiting", "ondurationchange", "ontimeupdate", "onended"];

/** What the controls of a player show. */
export interface Playback {
  readonly isPlaying: boolean;
  readonly isWaiting: boolean;
  readonly hasEnded: boolean;
  /** Only of audio. A video has the browser's controls. */
  readonly positionS: number;
  /** 0 if the browser doesn't know it. */
  readonly lengthS: number;
}

/** A player that the user has started, or whose slider they have moved. The others have loaded nothing. */
interface Run {
  readonly player: HTMLMediaElement;
  playback?: Playback;
  /** The position at which to begin once the file has opened. */
  startS?: number;
  hasFailed?: boolean;
}

export class Players {
  #failures: LoadFailures;
  #covers: PictureLoader;
  #redraw: () => void;
  /** By the key of the message. */
  #runs = new Map<string, Run>();
  #watched: { player: HTMLMediaElement; message: Message } | undefined;

  constructor(failures: LoadFailures, covers: PictureLoader, redraw: () => void) {
    this.#failures = failures;
    this.#covers = covers;
    this.#redraw = redraw;
  }

  /** The message whose player is running, unless the user has turned to other messages since its start. */
  get watched(): Message | undefined {
    return this.#watched?.player.paused === false ? this.#watched.message : undefined;
  }

  stopWatching(): void {
    this.#watched = undefined;
  }

  /** Returns the same object until the playback changes. */
  find({ key }: Message): Playback | undefined {
    return this.#runs.get(key)?.playback;
  }

  /** Draws the browser's element, or only the cover until the file has a URL on the web. */
  draw(message: Message, { kind, name, href, src, cover }: Player, props: Props = {}): Child {
    if (!href || message.state !== "sent") {
      return kind === "video" && cover && this.#covers.draw(cover, { alt: "" });
    }
    const findPlayer = (event: Event) => event.target as HTMLMediaElement;
    return h(kind, {
      key: withoutKey(message.file?.url ?? ""),
      // Even the metadata could be the whole file, or a playlist that makes the browser ask other sites.
      preload: "none",
      playsinline: "",
      "aria-label": name,
      ...props,
      ...Object.fromEntries(STATE_EVENTS.map((each) => [each, () => this.#update(message)])),
      onplay: (event: Event) => this.#onPlay(message, findPlayer(event)),
      onloadedmetadata: () => this.#goToStart(message),
      onerror: (event: Event) => this.#onError(message, findPlayer(event), src),
      ref: (player: HTMLMediaElement) => {
        this.#setSource(message, player, src);
        if (kind === "video") {
          this.#covers.show(player as HTMLVideoElement, cover);
        }
      },
    });
  }

  seek(message: Message, player: HTMLMediaElement, positionS: number): void {
    this.#start(message, player).startS = positionS;
    if (player.readyState > 0) {
      this.#goToStart(message);
    }
    this.#update(message);
  }

  onDrawn(): void {
    if (this.#end((player) => !player.isConnected)) {
      this.#redraw();
    }
  }

  close(): void {
    this.#end(() => true);
  }

  #start({ key }: Message, player: HTMLMediaElement): Run {
    const run = this.#runs.get(key) ?? { player };
    this.#runs.set(key, run);
    return run;
  }

  #onPlay(message: Message, player: HTMLMediaElement): void {
    for (const other of this.#runs.values()) {
      if (other.player !== player) {
        other.player.pause();
      }
    }
    this.#start(message, player);
    this.#watched = { player, message };
    this.#update(message);
  }

  #goToStart({ key }: Message): void {
    const run = this.#runs.get(key);
    if (run?.startS !== undefined && run.startS !== run.player.currentTime) {
      run.player.currentTime = run.startS;
    }
    delete run?.startS;
  }

  #update(message: Message): void {
    const run = this.#runs.get(message.key);
    // After an error, the playback has to say whether to go on.
    if (!run || run.player.error) {
      return;
    }
    const { player } = run;
    const { paused, ended, currentTime, duration } = player;
    const isVideo = player.localName === "video";
    // Without the video's codec, Chromium plays only its sound and reports no error.
    const lacksPicture = (player as HTMLVideoElement).videoWidth === 0 && (currentTime > FIRST_FRAME_S || ended);
    if (lacksPicture && !player.seeking && player.readyState > 1 && !MAY_BE_SOUND.test(message.file?.mediaType ?? "")) {
      this.#failures.addUnsupported(message);
    }
    const playback = {
      isPlaying: !paused && !ended,
      isWaiting: !paused && !ended && player.readyState < HAVE_FUTURE_DATA,
      hasEnded: ended,
      positionS: isVideo || ended ? 0 : (run.startS ?? currentTime),
      lengthS: Number.isFinite(duration) ? duration : 0,
    };
    if (JSON.stringify(playback) !== JSON.stringify(run.playback)) {
      run.playback = playback;
      this.#redraw();
    }
  }

  #onError(message: Message, player: HTMLMediaElement, src: string | undefined): void {
    this.#start(message, player).hasFailed = true;
    if (src && src !== player.getAttribute("src")) {
      this.#setSource(message, player, src);
    } else {
      this.#failures.add(message, { hasBrokenOff: player.error?.code === NETWORK_ERROR_CODE });
    }
  }

  /** A started player keeps its URL until that fails. It then goes on at its position, with the next one that it gets. */
  #setSource({ key }: Message, player: HTMLMediaElement, src: string | undefined): void {
    const run = this.#runs.get(key);
    if (run?.player !== player) {
      // The event `play` comes a task after the start. A new URL in between would cancel both.
      if (src && src !== player.getAttribute("src") && player.paused) {
        player.src = src;
      }
    } else if (src && run.hasFailed) {
      run.hasFailed = false;
      run.startS ??= player.currentTime;
      player.src = src;
      if (run.playback?.isPlaying) {
        play(player);
      }
    }
  }

  /** Outside the page, a player would go on with its download, and in a window of its own with playing. */
  #end(isOver: (player: HTMLMediaElement) => boolean): boolean {
    const over = [...this.#runs].filter(([, { player }]) => isOver(player));
    for (const [key, { player }] of over) {
      this.#runs.delete(key);
      player.removeAttribute("src");
      player.load();
    }
    return over.length > 0;
  }
}

export function play(player: HTMLMediaElement): void {
  // The events `error` and `pause` report each reason.
  player.play().catch(() => {});
}
