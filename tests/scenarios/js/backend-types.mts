/** Calls of the manual that have to compile. The test appends the example of each route. */
import { createServer, type IncomingMessage } from "node:http";
import Fastify, { type FastifyRequest } from "fastify";
import type { Rules } from "wukong-im-client";
import { createHandler, signToken, verifyWebhook, WukongApi } from "wukong-im-client/backend";

const { WUKONG_TOKEN, WUKONG_SECRET } = process.env;
const api = new WukongApi({ url: process.env.WUKONG_API, token: WUKONG_TOKEN });

await api.messageSend({ subscribers: ["bob"], header: { sync_once: 1 }, payload: { type: 99, cmd: "ping" } });
const sent = await api.messageSend({ channel_id: "team", channel_type: 2, payload: "hi", from_uid: process.env.FROM });
sent.data.message_id satisfies string;
(await api.userOnlinestatus(["bob"])).map((each) => each.uid) satisfies string[];
(await signToken(WUKONG_SECRET ?? "", "bob", { audience: process.env.AUDIENCE })) satisfies string;
createServer((request) => verifyWebhook<string[]>([WUKONG_SECRET ?? ""], request.headers, Buffer.from("[]")));
await verifyWebhook(WUKONG_SECRET ?? "", new Headers(), "[]", { toleranceS: 60 });
await api.getMessageReports({ signal: AbortSignal.timeout(1000) });
// @ts-expect-error: there is no such parameter
await api.getMessageReports({ colour: 1 });
// @ts-expect-error: a message needs a channel or subscribers
await api.messageSend({ payload: "hi" });
// @ts-expect-error: there is no such grant
createHandler(api, { authenticate: () => "bob", grants: ["all"] });

// Programs may construct rules without `reports`.
const who = { post: "members", pin: "members", mentionAll: "members" } as const;
({ ...who, history: "all", editSeconds: 0, recallSeconds: 0 }) satisfies Rules;

const options = { tokenSecret: WUKONG_SECRET, wsUrl: process.env.WUKONG_WS };
createServer(createHandler(api, { ...options, authenticate: (request: IncomingMessage) => request.headers.cookie }));
Fastify().all("/chat/*", createHandler(api, { authenticate: (request: FastifyRequest) => request.headers.cookie }));
