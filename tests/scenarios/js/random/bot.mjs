/** A program of the robot that stops, and resumes from its positions. */
import { THREAD, WukongClient } from "wukong-im-client";
import { signToken } from "wukong-im-client/backend";
import { NODES } from "../ways.mjs";
import { serveBackend } from "./device.mjs";
import { Dice } from "./dice.mjs";
import { Events } from "./events.mjs";
import { ledger } from "./ledger.mjs";
import { createNetworkGlobals, log } from "./log.mjs";
import { listen } from "./screen.mjs";
import { chooseChatOrThread } from "./threads.mjs";
import { call, GROUPS, toFields, USERS } from "./world.mjs";

export const BOT_UID = "robot";
const BACKEND = await serveBackend(BOT_UID, NODES);
const network = createNetworkGlobals("bot");
const { fetch } = globalThis;
// The bot shares this global with the test's own requests, which stay out of the trace.
globalThis.fetch = (url, request) => (`${url}`.startsWith(BACKEND) ? network.fetch : fetch)(url, request);
const dice = new Dice(`${process.env.SEED} bot`);
const CHATS = [...GROUPS, ...USERS.map((uid) => `1:${uid}`)];
/** In other seeds, the bot always has the default start, so it must get nothing older. */
const MAY_START_UNREAD = dice.chance(0.4);

class Bot {
  #client;
  #positions;
  #events;
  /** The event of the last reply that the present client has delivered. */
  #lastReply;

  start() {
    this.#client ??= this.#createClient();
    this.#client.resume();
  }

  #createClient() {
    const login = dice.chance(0.3)
      ? { backend: BACKEND }
      : { url: NODES, token: () => signToken(process.env.WUKONG_SECRET, BOT_UID) };
    const start = MAY_START_UNREAD && dice.chance(0.7) ? "unread" : undefined;
    const options = { ...login, uid: BOT_UID, start, chatCount: dice.pick([1, 3, undefined, undefined]) };
    log.push(`the bot starts with ${JSON.stringify(options)}`);
    const client = new WukongClient({ ...options, positions: this.#positions, WebSocket: network.WebSocket });
    this.#lastReply = undefined;
    listen(client, (event) => {
      this.#events.add(event);
      this.#lastReply = event.name === "message" && event.channelType === THREAD ? event : this.#lastReply;
    });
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
    this.#events.onStopped();
    if (this.#lastReply && dice.chance(0.3)) {
      this.#positions[`${THREAD}:${this.#lastReply.channelId}`] = this.#lastReply.messageSeq - 1;
      this.#events.takeBack(this.#lastReply);
      return `stop before it has finished with ${this.#lastReply.messageId}`;
    }
    return "stop";
  }

  /** Another device of the robot reads a chat. */
  async readElsewhere(stepDice) {
    const chat = await chooseChatOrThread(stepDice, stepDice.pick(CHATS), BOT_UID);
    const seq = (await ledger.readChannel(chat, BOT_UID)).at(-1)?.message_seq ?? 0;
    await call(BOT_UID, "read", { ...toFields(chat), seq });
    return { chat, seq };
  }

  /** Returns a problem for each message that the bot has missed. The first call comes before all steps. */
  async check() {
    this.#events ??= new Events(
      "bot",
      BOT_UID,
      MAY_START_UNREAD ? undefined : await ledger.readLastIds(BOT_UID, CHATS),
    );
    this.start();
    if (!this.#events.hasStarted) {
      if (this.#client.state !== "connected" || !(await this.#client.refresh())) {
        return ["it has not caught up"];
      }
      this.#events.onStarted();
    }
    return [...this.#events.findMissed(CHATS)];
  }
}

export const bot = new Bot();
