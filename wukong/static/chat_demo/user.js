// The state of one window: its user's client, and the open chat.
import { language } from "./i18n.js";
import { listProfiles } from "./names.js";
import { describeError, isTemporary } from "./problems.js";
import { redraw, redrawSoon } from "./redraw.js";
import { Session } from "./session.js";
import { GROUP, WukongClient } from "./wukong-client.js";

const PAGE_COUNT = 30;
const LOGIN_ATTEMPTS_COUNT = 10;
const LOGIN_PAUSE_MS = 1_000;

/** Repeats a request that a slow or starting server has not answered. */
async function repeat(request, attemptsCount) {
  try {
    return await request();
  } catch (error) {
    if (attemptsCount <= 1 || !isTemporary(error)) {
      throw error;
    }
    await new Promise((resolve) => setTimeout(resolve, LOGIN_PAUSE_MS));
    return repeat(request, attemptsCount - 1);
  }
}

export class User {
  session = null;
  client = null;
  isLoggingIn = false;
  /** Why the client is not connected. */
  reason = "";
  /** The id of the sample conversation's main group; "" if the user is not in it. */
  sampleGroup = "";
  /** Refers to the window's <wukong-inbox> while the user is logged in. */
  inbox = { current: null };
  /** Why the last action has failed. */
  problem = "";
  /** Selects the element that gets the focus as soon as it is drawn. */
  focusSelector = "";

  constructor(uid) {
    this.uid = uid;
  }

  update(fields) {
    Object.assign(this, fields);
    redraw();
  }

  /** Runs an action, and shows its error. Resolves to whether it has succeeded. */
  async attempt(action) {
    this.update({ problem: "" });
    try {
      await action();
      return true;
    } catch (error) {
      this.problem = describeError(error);
      return false;
    } finally {
      redraw();
    }
  }

  /** Resolves when a change of the client makes the condition true. */
  async waitUntil(condition) {
    let unsubscribe;
    await new Promise((resolve) => {
      unsubscribe = this.client.subscribe(() => condition() && resolve());
    });
    unsubscribe();
  }

  // -- login

  /** Logs in when the page opens. The visitor has done nothing yet, so only a refusal is worth a banner. */
  async logInUnasked() {
    try {
      await this.logIn(this.uid, LOGIN_ATTEMPTS_COUNT);
    } catch (error) {
      this.update({ problem: isTemporary(error) ? "" : describeError(error) });
    }
  }

  async logIn(uid, attemptsCount = 1) {
    const session = new Session(uid);
    this.logOut();
    this.update({ uid, isLoggingIn: true });
    try {
      await repeat(() => session.logIn(), attemptsCount);
      // The user can also chat if the server fails to store the sample.
      const sample = await repeat(() => session.call("sample", { language }), attemptsCount).catch(() => null);
      this.sampleGroup = sample?.channel_id ?? "";
      this.#connect(session);
    } finally {
      this.isLoggingIn = false;
    }
  }

  #connect(session) {
    const client = new WukongClient({
      backend: (name, body) => session.call(name, body),
      login: () => session.logIn(),
      keepFailed: true,
      profiles: listProfiles,
      pageCount: PAGE_COUNT,
    });
    this.update({ session, client });
    client.on("state", ({ reason }) => this.update({ reason }));
    client.subscribe(redrawSoon);
    client.start();
  }

  logOut() {
    this.client?.stop();
    this.update({ client: null, sampleGroup: "", problem: "" });
  }

  // -- chats

  get chat() {
    return this.inbox.current?.chat ?? null;
  }

  open(chat, { takesFocus = true } = {}) {
    Object.assign(this.inbox.current, { channel: chat.id, channelType: chat.type });
    // On a touch screen the focus would cover the chat with the keyboard.
    const isTouched = matchMedia("(pointer: coarse)").matches;
    this.update({ focusSelector: takesFocus && !isTouched ? "wukong-inbox" : "" });
  }

  async createGroup(id, members) {
    await this.session.call("group", { channel_id: id, members });
    this.open(this.client.chat(id, GROUP));
  }

  async addMember(chat, uid) {
    await this.session.call("add_members", { channel_id: chat.id, members: [uid] });
    this.inbox.current?.refreshMembers();
  }
}
