/** The back end in Node: it logs users in, signs tokens, and manages members. Messages and new files never pass it. */
import { randomBytes } from "node:crypto";
import cookieSession from "cookie-session";
import express, { type ErrorRequestHandler, type Request } from "express";
import { ApiError, signToken, WukongApi } from "wukong-im-client/backend";
import { oldFiles } from "./old-files.ts";
import { authenticate, Refusal, readName, readText } from "./requests.ts";
import team from "./team.json" with { type: "json" };

const { env } = process;
const PORT = Number(env.PORT || 8080);
// Only a server without a configuration file accepts tokens with a random secret.
const TOKEN_SECRET = env.WUKONG_SECRET || randomBytes(32).toString("hex");
const COOKIE_SECRET = env.COOKIE_SECRET || randomBytes(32).toString("hex");
const GROUP = 2;
const POLICY = "script-src 'self'; worker-src 'self' blob:; object-src 'none'; base-uri 'none'; frame-ancestors 'none'";

const wukong = new WukongApi({ url: env.WUKONG_API, token: env.WUKONG_TOKEN });

/** Creates a channel of team.json, unless it has members. */
async function setUpChannel({ id, rules, data, welcome }: (typeof team.channels)[number]) {
  const channel = { channel_id: id, channel_type: GROUP };
  const { subscribers, next } = await wukong.getChannelSubscribers({ ...channel, limit: 1 });
  if (subscribers.length > 0 || next) {
    return;
  }
  await wukong.channelRules({ ...channel, ...(rules as object) });
  await wukong.channelData({ ...channel, data });
  await wukong.channel({ ...channel, subscribers: team.colleagues });
  for (const [index, { from, text }] of welcome.entries()) {
    // With this number, two logins at once send the message once.
    await wukong.messageSend({ ...channel, from_uid: from, payload: text, client_msg_no: `welcome-${id}-${index}` });
  }
}

/** Returns the channel that the request names. Wukong refuses the call unless the user is a member. */
async function readOwnChannel(request: Request) {
  const uid = authenticate(request);
  const channel = { channel_id: readText(request, "channel"), channel_type: GROUP };
  await wukong.userCall({ uid, call: "members", body: channel, dry_run: true });
  return channel;
}

const app = express();

app.use((request, response, next) => {
  response.set({ "Content-Security-Policy": POLICY, "X-Content-Type-Options": "nosniff" });
  // Forms of other sites cannot send this type, and their scripts need permission by CORS.
  if (request.method === "POST" && !request.is("application/json")) {
    throw new Refusal(415, "Send Content-Type: application/json.");
  }
  next();
});
app.use(express.static("dist"));
app.use("/api", express.json());
app.use(cookieSession({ name: "team-chat", secret: COOKIE_SECRET, sameSite: "lax" }));
app.use(oldFiles);

// This accepts any name without a password. Put your own login here.
app.post("/api/login", async (request, response) => {
  const uid = readName(request);
  for (const channel of team.channels) {
    await setUpChannel(channel);
    const where = { channel_id: channel.id, channel_type: GROUP };
    if ((await wukong.getChannelBlacklist(where)).some((each) => each.uid === uid)) {
      continue;
    }
    await wukong.channelSubscriberAdd({ ...where, subscribers: [uid] });
    if (uid === team.moderator) {
      await wukong.channelModeratorAdd({ channel_id: channel.id, uids: [uid] });
    }
  }
  request.session = { uid };
  response.json({});
});

app.post("/api/logout", (request, response) => {
  request.session = null;
  response.json({});
});

app.post("/api/session", async (request, response) => {
  const uid = authenticate(request);
  const url = env.WUKONG_WS || "ws://127.0.0.1:5200";
  response.json({ uid, url, token: await signToken(TOKEN_SECRET, uid) });
});

app.post("/api/channels", async (request, response) => {
  const uid = authenticate(request);
  const name = readName(request);
  // With the random part, a user cannot enter an existing channel by creating one of the same name.
  const channel = `${name}.${randomBytes(8).toString("hex")}`;
  await wukong.channelRules({ channel_id: channel, reports: "moderators" });
  await wukong.channelData({ channel_id: channel, data: { name } });
  await wukong.channel({ channel_id: channel, channel_type: GROUP, subscribers: [uid] });
  await wukong.channelModeratorAdd({ channel_id: channel, uids: [uid] });
  response.json({ channel });
});

app.post("/api/members/add", async (request, response) => {
  const channel = await readOwnChannel(request);
  const uids = [readName(request)];
  await wukong.channelBlacklistRemove({ ...channel, uids });
  await wukong.channelSubscriberAdd({ ...channel, subscribers: uids });
  response.json({});
});

app.post("/api/members/remove", async (request, response) => {
  const channel = await readOwnChannel(request);
  const [uid, member] = [authenticate(request), readText(request, "uid")];
  if (member !== uid) {
    const moderators = await wukong.getChannelModerators(channel);
    if (!moderators.includes(uid) || moderators.includes(member)) {
      throw new Refusal(403, "Only moderators remove members, and not other moderators.");
    }
    // The denylist records the removal, so that the next login doesn't undo it.
    await wukong.channelBlacklistAdd({ ...channel, uids: [member] });
  }
  await wukong.channelSubscriberRemove({ ...channel, subscribers: [member] });
  response.json({});
});

app.use(((error, _request, response, _next) => {
  if (error instanceof Refusal) {
    response.status(error.status).json({ error: error.message });
  } else if (error instanceof ApiError && error.status === 403 && error.code) {
    response.status(403).json({ error: "Only members of the channel can do that." });
  } else if (error.status === 400 || error.status === 413 || error instanceof URIError) {
    response.status(400).json({ error: "The request is not valid." });
  } else {
    // The text may name internal addresses, so only the log gets it.
    console.error(String(error));
    response.status(503).json({ error: "The chat server is not available. Try again." });
  }
}) satisfies ErrorRequestHandler);

app.listen(PORT, "127.0.0.1", (error) => {
  if (error) {
    throw error;
  }
  console.log(`Running on http://127.0.0.1:${PORT}`);
});
