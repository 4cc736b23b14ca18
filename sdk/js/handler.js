/** The calls that WukongClient makes to a back end, each checked for one user. */
import { ApiError } from "./api.js";

const PERSON = 1;
const CUSTOMER_SERVICE = 3;
const VISITORS = 10;
const AGENT = 11;
const WEB = 1;
const SYSTEM_UID = "____system";
const COMMAND_SUFFIX = "____cmd";
const HOUR_MS = 3_600_000;
const PAGE_LIMIT_COUNT = 100;
const BODY_LIMIT_BYTES = 1 << 20;
const SMALL_GROUP_COUNT = 100; // in larger groups, reading sends no hint: each reader would cause a request from every member
const RAW = { raw: true };

/** A refusal whose text is meant for the user's page. */
class CallRefused extends ApiError {
  constructor(status, code, text) { super(text, { status, code }); }
}

const invalid = text => new CallRefused(400, "invalid_request", text);

function string(body, name, fallback) {
  const value = body[name] ?? fallback;
  if (typeof value !== "string" || !value.isWellFormed()) throw invalid(`${name} must be a string`);
  return value;
}

function integer(body, name, fallback) {
  const value = body[name] ?? fallback;
  if (!Number.isSafeInteger(value) || value < 0) throw invalid(`${name} must be a whole number`);
  return value;
}

/** Calls about the user. Requests to the API are built field by field, so that a page can never name another user. */
const USER_CALLS = {
  async session({ api, uid, wsUrl, deviceLevel = 2 }) {
    const token = await createToken(uid);
    await api.userToken({ uid, token, device_flag: WEB, device_level: deviceLevel });
    const route = wsUrl ? {} : await api.getRoute({ uid });
    return { uid, token, url: wsUrl || route.wss_addr || route.ws_addr };
  },

  async conversations({ api, uid }, body) {
    const [listed, [system]] = await Promise.all([
      api.conversationSync({ uid, msg_count: 1, begun_since: `${BigInt(integer(body, "since", 0)) * 10n ** 9n}` }, RAW),
      // The list leaves out the chat with the system account.
      api.conversationSyncByChannels({ uid, channels: [{ channel_id: SYSTEM_UID, channel_type: PERSON }], msg_count: 1 }, RAW),
    ]);
    // All chats in which the user is the agent have the user's own uid as their id, so a client cannot follow them.
    const chats = listed.filter(each => each.channel_type !== AGENT || each.channel_id !== uid);
    return system.recents.length ? [...chats, system] : chats;
  },

  async commands({ api, uid }, body) {
    // Any seq acknowledges the whole last answer.
    if (body.acknowledge === true) await api.messageSyncack({ uid, last_message_seq: 1 });
    return (await api.messageSync({ uid, limit: PAGE_LIMIT_COUNT }, RAW)).map(row => {
      const id = row.channel_id.endsWith(COMMAND_SUFFIX) ? row.channel_id.slice(0, -COMMAND_SUFFIX.length) : row.channel_id;
      // In a chat of two, the row names either user.
      return { ...row, channel_id: row.channel_type === PERSON && [uid, SYSTEM_UID].includes(id) ? row.from_uid : id };
    });
  },
};

/** Calls about a channel that the user may read. */
const CHANNEL_CALLS = {
  async history({ api, channel }, body) {
    const limit = Math.min(Math.max(integer(body, "limit", 50), 1), PAGE_LIMIT_COUNT), below = integer(body, "below", 0);
    const isNewer = body.above !== undefined, start = isNewer ? integer(body, "above") + 1 : Math.max(below - 1, 0);
    let epoch;
    const { messages, more } = await api.channelMessagesync(
      { ...channel, start_message_seq: start, pull_mode: Number(isNewer), limit: below === 1 ? 0 : limit, extras: 1 },
      { ...RAW, onHeaders: headers => epoch = headers.get("X-WK-Content-Epoch") },
    );
    return { messages, more: Boolean(more) && messages.length > 0, epoch: epoch ?? "0" };
  },

  changes: ({ api, channel }, body) => api.channelMessageupdates({ ...channel, update_cursor: string(body, "cursor", "") }, RAW),
  pins: async ({ api, channel }) => ({ messages: (await api.messagePinned(channel, RAW)).map(pin => pin.message) }),

  async read({ api, uid, channel: { channel_id, channel_type } }) {
    const members = channel_type === PERSON ? {} : await api.getChannelSubscribers({ channel_id, channel_type, limit: SMALL_GROUP_COUNT + 1 });
    return api.conversationsClearUnread({ uid, channel_id, channel_type, notify: Number(!members.next) });
  },

  unread: ({ api, uid, channel: { channel_id, channel_type } }) => api.conversationsMarkUnread({ uid, channel_id, channel_type }),
};

/** Calls about a message of such a channel. */
const MESSAGE_CALLS = {
  edit: ({ api, target }, body) => api.messageUpdate({
    ...target, payload: string(body, "payload"), expected_version: string(body, "version"),
    expected_content_epoch: string(body, "epoch"), request_id: string(body, "request_id"),
  }, RAW),
  recall: ({ api, target }) => api.messageRevoke(target),
  react: ({ api, target }, body) => api.messageReact({ ...target, emoji: string(body, "emoji") }),
  pin: ({ api, target }) => api.messagePin(target),
  unpin: ({ api, target }) => api.messageUnpin(target),
};

const CALLS = { __proto__: null, ...USER_CALLS, ...CHANNEL_CALLS, ...MESSAGE_CALLS };

export function createBackend(api, uid, { allow, isMember, ...options } = {}) {
  if (typeof uid !== "string") throw new TypeError(`a uid is a string, not ${typeof uid}`);
  return async (call, body) => {
    if (!(call in CALLS)) throw new CallRefused(404, "unknown_call", `there is no call ${call}`);
    if (!uid.trim() || /[@#&]/.test(uid) || uid === SYSTEM_UID) throw invalid("a uid is not empty, and has no @, # or &");
    if (typeof body !== "object" || !body) throw invalid("the body must be a JSON object");
    const context = { ...options, api, uid }, access = { uid, call };
    if (!(call in USER_CALLS)) {
      const channelId = string(body, "channel_id"), channelType = integer(body, "channel_type");
      Object.assign(access, { channelId, channelType });
      if (!await mayRead(api, { uid, channelId, channelType }, isMember)) {
        throw new CallRefused(403, "channel_not_accessible", "you are not a member of this chat");
      }
      context.channel = { login_uid: uid, channel_id: channelId, channel_type: channelType };
    }
    if (call in MESSAGE_CALLS) {
      access.message = await findMessage(api, context.channel, string(body, "message_id"));
      if (["edit", "recall"].includes(call) && access.message.from_uid !== uid) {
        throw new CallRefused(403, "not_author", "only its author may change a message");
      }
      context.target = { ...context.channel, message_id: access.message.message_id };
    }
    if (allow && !await allow(access)) throw new CallRefused(403, "not_allowed", "you may not do this");
    return CALLS[call](context, body);
  };
}

async function mayRead(api, { uid, channelId, channelType }, isMember) {
  // The API reads alice@bob as the chat of these two, and an id with the suffix as the commands of another channel.
  if (!channelId || channelId.includes("@") || channelId.endsWith(COMMAND_SUFFIX) || channelType < 1 || channelType > 255) return false;
  if (channelType === PERSON || channelType === AGENT) return true; // the server adds the uid to these ids
  if (isMember) return isMember({ uid, channelId, channelType });
  // These ids name a member who is not in the list of subscribers.
  if (channelType === VISITORS && channelId === uid) return true;
  if (channelType === CUSTOMER_SERVICE && channelId.includes("|") && channelId.split("|")[0] === uid) return true;
  // Members are sorted, so a page that begins just before the uid has it, however large the group is.
  const characters = [...uid], last = characters.pop().codePointAt(0);
  const cursor = characters.join("") + (last ? `${String.fromCodePoint(last === 0xE000 ? 0xD7FF : last - 1)}\u{10FFFF}` : "");
  const { subscribers } = await api.getChannelSubscribers({ channel_id: channelId, channel_type: channelType, cursor, limit: 10 });
  return subscribers.includes(uid);
}

async function findMessage(api, channel, id) {
  const isId = /^[1-9]\d{0,18}$/.test(id) && BigInt(id) < 2n ** 63n;
  const [message] = isId ? (await api.messages({ ...channel, message_ids: [id] })).messages : [];
  if (!message) throw new CallRefused(404, "message_not_found", "the chat has no such message");
  return message;
}

let tokenKey;

/** The same for all tabs of a user within an hour, so that one tab does not invalidate the token of another. */
async function createToken(uid) {
  const key = await (tokenKey ??= crypto.subtle.generateKey({ name: "HMAC", hash: "SHA-256" }, false, ["sign"]));
  return Buffer.from(await crypto.subtle.sign("HMAC", key, Buffer.from(`${Math.floor(Date.now() / HOUR_MS)} ${uid}`))).toString("hex");
}

export function createHandler(api, { authenticate, onError = console.error, ...options } = {}) {
  if (typeof authenticate !== "function") {
    throw new TypeError("createHandler(api, { authenticate }) needs a function that returns the uid of a request's user");
  }

  async function serve(request) {
    const call = request.url.split("?")[0].split("/").pop();
    if (request.method === "GET" && call === "wukong-client.js") {
      const { readFile } = await import("node:fs/promises");
      return [200, await readFile(new URL("./wukong-client.js", import.meta.url), "utf8"), "text/javascript"];
    }
    // Forms of other sites cannot send this type, and their scripts need permission by CORS.
    const type = isFetchRequest(request) ? request.headers.get("Content-Type") : request.headers["content-type"];
    if (request.method !== "POST" || !/^application\/json\s*(;|$)/i.test(type ?? "")) {
      throw new CallRefused(415, "invalid_request", "send a POST with Content-Type: application/json");
    }
    const uid = await authenticate(request);
    if (!uid) throw new CallRefused(401, "not_logged_in", "log in first");
    return [200, JSON.stringify(await createBackend(api, uid, options)(call, await readBody(request)))];
  }

  function explain(error) {
    const answer = (status, code, msg) => [status, JSON.stringify({ msg, code })];
    const isRefusal = error instanceof ApiError && [400, 403, 404, 409, 413, 422].includes(error.status);
    if (error instanceof CallRefused || isRefusal) return answer(error.status, error.code, error.message);
    // These texts name internal addresses.
    onError(error);
    return answer(error instanceof ApiError ? 503 : 500, "unavailable", "the chat is not available now; the back end's log says why");
  }

  return async (request, response) => {
    const [status, body, type = "application/json"] = await serve(request).catch(explain);
    const headers = { "Content-Type": `${type}; charset=utf-8`, "Cache-Control": "no-store", "X-Content-Type-Options": "nosniff" };
    if (!response?.writeHead) return new Response(body, { status, headers });
    response.writeHead(status, headers);
    response.end(body);
  };
}

// Some frameworks have their own class for headers.
const isFetchRequest = request => typeof request.headers.get === "function";

async function readBody(request) {
  const isFetch = isFetchRequest(request);
  // A middleware such as express.json() has read it already.
  if (!isFetch && request.readableEnded) return request.body;
  const chunks = [];
  let size = 0;
  for await (const chunk of isFetch ? request.body ?? [] : request.iterator({ destroyOnReturn: false })) {
    if ((size += chunk.length) > BODY_LIMIT_BYTES) throw new CallRefused(413, "invalid_request", "the body is larger than 1 MiB");
    chunks.push(chunk);
  }
  try {
    return JSON.parse(Buffer.concat(chunks).toString());
  } catch {
    throw invalid("the body is not JSON");
  }
}
