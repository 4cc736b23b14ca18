/** A program of the robot that stops, and resumes from its positions. It is a member of all groups for the whole run. */
import { WukongClient } from "wukong-im-client";
import { signToken } from "wukong-im-client/backend";
import { NODES } from "../ways.mjs";
import { serveBackend } from "./device.mjs";
import { Dice } from "./dice.mjs";
import { findDisorder, isMissed } from "./events.mjs";
import { ledger } from "./ledger.mjs";
import { createNetworkGlobals, log } from "./log.mjs";
import { GROUPS, USERS } from "./world.mjs";

const UID = "robot";
const BACKEND = await serveBackend(UID, NODES);
const network = createNetworkGlobals("bot");
const { fetch } = globalThis;
// The bot shares this global with the test's own requests, which stay out of the trace.
globalThis.fetch = (url, request) => (`${url}`.startsWith(BACKEND) ? network.fetch : fetch)(url, request);
const dice = new Dice(`${process.env.SEED} bot`);
const CHATS = [...GROUPS, ...USERS.map((uid) => `1:${uid}`)];

class Bot {
  #client;
  #positions;
  #received = [];
  /** Set by the first sync with an installation: the ids of the messages that the bot need not deliver. */
  #start;

  start() {
    this.#client ??= this.#createClient();
    this.#client.resume();
  }

  #createClient() {
    const login = dice.chance(0.3)
      ? { backend: BACKEND }
      : { url: NODES, token: () => signToken(process.env.WUKONG_SECRET, UID) };
    const options = { ...login, uid: UID, start: "unread", chatCount: dice.pick([1, 1, 3, undefined]) };
    log.push(`the bot starts with ${JSON.stringify(options)}`);
    const client = new WukongClient({ ...options, positions: this.#positions, WebSocket: network.WebSocket });
    client.on("message", ({ channelType, channelId, messageSeq, messageId }) =>
      this.#received.push({ chat: `${channelType}:${channelId}`, messageSeq, messageId }),
    );
    client.start();
    return client;
  }

  stopOrStart() {
    if (!this.#client) {
      this.start();
      return "start";
    }
    this.#positions = this.#client.positions;
    this.#client.stop();
    this.#client = undefined;
    return "stop";
  }

  /** Returns a problem for each message that the bot has missed or repeated. */
  async check() {
    this.start();
    const chats = await Promise.all(CHATS.map(async (chat) => [chat, await ledger.readChannel(chat, UID)]));
    if (this.#start?.installation !== ledger.installation) {
      if (this.#client.state !== "connected" || !(await this.#client.refresh())) {
        return ["it has not caught up"];
      }
      const ids = chats.flatMap(([, rows]) => rows.map((row) => row.message_idstr));
      this.#start = { installation: ledger.installation, ids: new Set(ids) };
    }
    return chats.flatMap(([chat, rows]) => {
      const received = this.#received.filter((each) => each.chat === chat);
      const isDue = ({ message_idstr: id }) => !this.#start.ids.has(id) && ledger.isOfPresentData(id);
      const missed = rows.filter((row) => isDue(row) && isMissed(chat, row.message_idstr, received));
      return [...findDisorder(chat, received), ...missed.map((row) => `${chat} has not delivered ${row.message_seq}`)];
    });
  }
}

export const bot = new Bot();
