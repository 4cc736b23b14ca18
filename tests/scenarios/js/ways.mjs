/** Clients for each way of making calls, on a network that tests can cut. The environment names the servers. */
import { WebSocket } from "ws";
import { BackendError, GROUP, PERSON, WukongClient } from "wukong-im-client";
import { createBackend, signToken } from "wukong-im-client/backend";
import { api, until } from "./setup.mjs";

export const NODES = process.env.WUKONG_WS.split(",");
export const WAYS = ["connection", "forwarded"];
export const GRANTS = [
  "read",
  "write",
  "pin",
  "members",
  "presence",
  "search",
  "block",
  "report",
  "moderate",
  "upload",
];

export const group = (id) => ({ channel_id: id, channel_type: GROUP });
export const person = (uid) => ({ channel_id: uid, channel_type: PERSON });
export const texts = (messages) => messages.map((each) => each.text);
export const numbers = (first, last) => Array.from({ length: last - first + 1 }, (_, at) => `${first + at}`);

export async function post(channel, fromUid, payload) {
  return (await api.messageSend({ ...channel, from_uid: fromUid, payload })).data;
}

/** A client's network. calls: the names of its calls. bodies: those of `sync`. intercept: may delay a forwarded call, or throw. */
class Network {
  isCut = false;
  calls = [];
  drops = () => false;
  intercept = () => {};
  /** May delay the answer to a forwarded call. */
  interceptAnswer = () => {};
  bodies = [];
  #held;

  /** Keeps all calls from the server until the returned function is called. */
  holdCalls() {
    let release;
    this.#held = new Promise((resolve) => {
      release = resolve;
    });
    return () => {
      this.#held = undefined;
      release();
    };
  }

  #record(name, body) {
    this.calls.push(name);
    if (name === "sync") {
      this.bodies.push(body);
    }
  }

  get socketClass() {
    const network = this;
    return class extends WebSocket {
      constructor(url) {
        if (network.isCut) {
          throw new Error("the network is cut");
        }
        super(url);
      }

      emit(name, data, ...rest) {
        const isLost = name === "message" && (network.isCut || network.drops(JSON.parse(data)));
        return isLost || super.emit(name, data, ...rest);
      }

      send(text) {
        const { method, params } = JSON.parse(text);
        if (method === "call") {
          network.#record(params.name, params.body);
        }
        if (method === "call" && network.#held) {
          network.#held.then(() => super.send(text));
        } else if (!network.isCut) {
          super.send(text);
        }
      }
    };
  }

  wrap(backend) {
    const check = () => {
      if (this.isCut) {
        throw new BackendError("the network is cut");
      }
    };
    return async (name, body) => {
      check();
      this.#record(name, body);
      await this.#held;
      await this.intercept(name, body);
      const answer = await backend(name, body);
      await this.interceptAnswer(name, answer);
      check();
      return answer;
    };
  }
}

function optionsOf(way, uid, urls, network) {
  return way === "connection"
    ? { url: urls, uid, token: () => signToken(process.env.WUKONG_SECRET, uid) }
    : { backend: network.wrap(createBackend(api, uid, { wsUrl: urls, grants: GRANTS })) };
}

/** Returns a stopped client with its `network`. way: one of WAYS. */
export async function createClient(way, uid, { urls = NODES, Client = WukongClient, ...options } = {}) {
  const network = new Network();
  const own = { ...optionsOf(way, uid, urls, network), WebSocket: network.socketClass };
  return Object.assign(new Client({ ...own, ...options }), { network });
}

/** Runs the action, and waits until the client has logged in and caught up. */
export async function untilSynced(client, action) {
  let isReady = false;
  const unlisten = client.on("hints", () => {
    isReady = true;
  });
  action();
  await until(async () => isReady && (await client.refresh()));
  unlisten();
}

export async function open(chat) {
  const close = chat.subscribe(() => {});
  await until(() => chat.isLoaded);
  return close;
}

export function cut(client) {
  client.network.isCut = true;
  client.reconnect();
}
