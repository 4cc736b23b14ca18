/** Finds a node that answers, while the client still keeps its socket to a silent one. */
import { tryOptional } from "./platform/failures.js";
import type { Host, Socket } from "./platform/host.js";
import { ignore } from "./util.js";

/** Opens a socket to one URL after the other, without logging in, until one opens. */
export class UrlCheck {
  #host: Host;
  #socket: Socket | undefined;

  constructor(host: Host) {
    this.#host = host;
  }

  /** Does nothing while a check is running. */
  start([url, ...laterUrls]: readonly string[], onFound: (url: string) => void): void {
    if (this.#socket || url === undefined) {
      return;
    }
    const endWith = (action: () => void) => () => {
      if (socket === this.#socket) {
        this.stop();
        action();
      }
    };
    const onOpen = endWith(() => onFound(url));
    const onClose = endWith(() => this.start(laterUrls, onFound));
    const socket = tryOptional(() => this.#host.openSocket(url, { onOpen, onMessage: ignore, onClose }));
    this.#socket = socket;
  }

  stop(): void {
    const socket = this.#socket;
    this.#socket = undefined;
    tryOptional(() => socket?.close());
  }
}
