/** A user's device: a platform with its storage, a network, and the page that is open. */
import { createHandler, signToken } from "wukong-im-client/backend";
import { api } from "../setup.mjs";
import { GRANTS, NODES } from "../ways.mjs";
import { Link, listen } from "./environment.mjs";
import { Events } from "./events.mjs";
import { ledger } from "./ledger.mjs";
import { ContextPlatform } from "./platforms.mjs";

const SECRET = process.env.WUKONG_SECRET;
const SLOW_DELAY_MS = 40;

/** Returns the address of a backend at which this user is logged in. */
export function serveBackend(uid, wsUrl) {
  const options = { authenticate: () => uid, wsUrl, grants: GRANTS, tokenSecret: SECRET, onError() {} };
  const handler = createHandler(api, options);
  return listen((request, response) => {
    response.setHeader("Access-Control-Allow-Origin", "*").setHeader("Access-Control-Allow-Headers", "*");
    return request.method === "OPTIONS" ? response.end() : handler(request, response);
  });
}

export class Device {
  /** "good", "slow", "stalled" or "cut" */
  network = "good";
  /** While the storage is full: the size of the largest value that fits. */
  roomBytes;
  /** The storage was full or evicted since the last sync. */
  hasStorageFailed = false;
  /** Undefined while no page is open. Its `installation` and `generation` are those of its last sync. */
  page;
  /** `isForwarded`, `firstNode`, and those of App. Change them only while no page is open. */
  settings;
  /** The chats in which a rollback has lost changes while this device showed no lost message. */
  chatsWithLostChanges = new Set();

  constructor(name, uid, settings, platform = new ContextPlatform()) {
    this.name = name;
    this.uid = uid;
    this.platform = platform;
    this.settings = settings;
  }

  get isListening() {
    return this.settings.isListening;
  }

  get chatCount() {
    return this.settings.options.chatCount;
  }

  /** oldIds: see Events. */
  async start(openChats = [], oldIds = undefined) {
    const page = { link: new Link(), events: new Events(this.name, this.uid, oldIds) };
    const options = { ...this.settings.options, ...(await this.#createLogin(page.link)), uid: this.uid };
    this.page = page;
    this.setNetwork(this.network);
    const report = (text) => ledger.observe(this, page, JSON.parse(text));
    const { name, roomBytes } = this;
    await this.platform.start({ ...this.settings, name, options, openChats, roomBytes }, report);
  }

  async #createLogin(link) {
    const { isForwarded, firstNode = 0 } = this.settings;
    const urls = await Promise.all(NODES.map((_, index) => link.route(NODES[(firstNode + index) % NODES.length])));
    if (!isForwarded) {
      return { url: urls, token: await signToken(SECRET, this.uid) };
    }
    return { backend: await link.route(await serveBackend(this.uid, urls)) };
  }

  run(command, fields) {
    return this.platform.run(command, fields);
  }

  /** Ends the page abruptly. What it has under way on the network is lost. */
  async leave(lastMessage) {
    await this.platform.leave(lastMessage);
    this.page.link.close();
    this.page = undefined;
    ledger.onPageLeft(this);
  }

  setNetwork(network) {
    this.network = network;
    const link = this.page?.link;
    if (!link) {
      return;
    }
    link.restore();
    link.delayMs = network === "slow" ? SLOW_DELAY_MS : 0;
    if (network === "stalled") {
      link.stall();
    } else if (network === "cut") {
      link.cut();
    }
  }

  async setRoom(roomBytes) {
    this.roomBytes = roomBytes;
    this.hasStorageFailed ||= roomBytes !== undefined;
    await this.run("setRoom", { roomBytes });
  }

  async evict() {
    this.hasStorageFailed = true;
    await this.platform.evict();
    ledger.onEvicted(this);
  }

  /** Returns a device without a network that has a copy of the storage, so that a check does not change the original. */
  async copyOffline() {
    const platform = new ContextPlatform({ entries: await this.run("copyStorage") });
    const copy = new Device(`${this.name} offline`, this.uid, { ...this.settings, isForwarded: false }, platform);
    copy.setNetwork("cut");
    return copy;
  }
}
