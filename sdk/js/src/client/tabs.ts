/**
 * Messages between the clients of one browser, which are called tabs here.
 *
 * Pages and workers use a BroadcastChannel. Elsewhere, as in Node and React Native, a message reaches the clients of
 * the same process that have the same object as their storage.
 */
import { createRandomId } from "./util.js";

const CHANNEL_NAME = "wukong-im-client";

type Receiver = (text: string) => void;

const receiversByStorage = new WeakMap<object, Set<Receiver>>();

export interface TabMessage {
  type: string;
  /** The sender's id and user. */
  tab: string;
  uid: string;
}

export class Tabs {
  readonly id = createRandomId().slice(0, 16);
  #user: { readonly uid: string };
  /** Node has a BroadcastChannel too, but the clients of a server's process are not the tabs of one person. */
  #hasChannel = Boolean(globalThis.location && globalThis.BroadcastChannel);
  #channel: BroadcastChannel | undefined;
  #receivers: Set<Receiver>;
  #listeners = new Map<string, (message: never) => void>();

  constructor(user: { readonly uid: string }, storage: object = {}) {
    this.#user = user;
    this.#receivers = receiversByStorage.get(storage) ?? new Set();
    receiversByStorage.set(storage, this.#receivers);
  }

  /** Whether a message may reach another tab. */
  get mayHaveOthers(): boolean {
    return this.#hasChannel || this.#receivers.size > (this.#receivers.has(this.#receive) ? 1 : 0);
  }

  /** Sets the listener for a type. It gets the messages of this user's tabs, and for "login" those of all users. */
  on<Fields>(type: string, listener: (message: TabMessage & Fields) => void): void {
    this.#listeners.set(type, listener);
  }

  /** Receives messages until `close`. */
  open(): void {
    this.#receivers.add(this.#receive);
    if (this.#hasChannel && !this.#channel) {
      this.#channel = new BroadcastChannel(CHANNEL_NAME);
      this.#channel.onmessage = ({ data }) => this.#receive(data);
    }
  }

  close(): void {
    this.#receivers.delete(this.#receive);
    this.#channel?.close();
    this.#channel = undefined;
  }

  /** Also works while this tab is closed. */
  post(type: string, fields?: object): void {
    if (!this.mayHaveOthers) {
      return;
    }
    const text = JSON.stringify({ ...fields, type, tab: this.id, uid: this.#user.uid });
    if (this.#hasChannel) {
      const channel = this.#channel ?? new BroadcastChannel(CHANNEL_NAME);
      channel.postMessage(text);
      if (channel !== this.#channel) {
        channel.close();
      }
      return;
    }
    for (const receive of this.#receivers) {
      if (receive !== this.#receive) {
        void Promise.resolve().then(() => this.#receivers.has(receive) && receive(text));
      }
    }
  }

  readonly #receive: Receiver = (text) => {
    const message: TabMessage = JSON.parse(text);
    if (message.uid === this.#user.uid || message.type === "login") {
      this.#listeners.get(message.type)?.(message as never);
    }
  };
}
