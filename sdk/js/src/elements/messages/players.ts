/** The browser's players for audio and video. One plays at a time, and none outlasts its row. */
import type { Message } from "../../wukong-client.js";
import { h, type VNode } from "../dom.js";
import type { Player } from "./attachment-model.js";

export class Players {
  /** The players that the user has started. The others have loaded nothing. */
  #started = new Set<HTMLMediaElement>();
  #watched: { player: HTMLMediaElement; message: Message } | undefined;

  /** The message whose player is running, unless the user has turned to other messages since its start. */
  get watched(): Message | undefined {
    return this.#watched?.player.paused === false ? this.#watched.message : undefined;
  }

  stopWatching(): void {
    this.#watched = undefined;
  }

  draw(message: Message, { kind, name, src }: Player, onerror: () => void): VNode {
    const onplay = (event: Event) => {
      const player = event.target as HTMLMediaElement;
      for (const other of this.#started) {
        if (other !== player) {
          other.pause();
        }
      }
      this.#started.add(player);
      this.#watched = { player, message };
    };
    // Even the metadata could be the whole file, or a playlist that makes the browser ask other sites.
    const preload = "none";
    return h(kind, { key: src, preload, controls: "", playsinline: "", "aria-label": name, src, onplay, onerror });
  }

  onDrawn(): void {
    this.#end((player) => !player.isConnected);
  }

  close(): void {
    this.#end(() => true);
  }

  /** Outside the page, a player would go on with its download, and in a window of its own with playing. */
  #end(isOver: (player: HTMLMediaElement) => boolean): void {
    for (const player of [...this.#started].filter(isOver)) {
      this.#started.delete(player);
      player.removeAttribute("src");
      player.load();
    }
  }
}
