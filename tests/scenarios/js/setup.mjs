/** A back end with the package's handler, and clients of it. The environment names a cluster that requires tokens. */
import { once } from "node:events";
import { createServer } from "node:http";
import { setTimeout as sleep } from "node:timers/promises";
import { WebSocket } from "ws";
import { WukongClient } from "wukong-im-client";
import { WukongApi, createHandler } from "wukong-im-client/backend";

export const api = new WukongApi({ url: process.env.WUKONG_API, token: process.env.WUKONG_TOKEN });

export async function listen(handler) {
  const server = createServer(handler).listen(0, "127.0.0.1").unref();
  await once(server, "listening");
  return `http://127.0.0.1:${server.address().port}`;
}

export const serve = options => listen(createHandler(api, { authenticate: request => request.headers.user, ...options }));

export async function until(condition) {
  for (const end = Date.now() + 60_000; !await condition(); await sleep(10)) {
    if (Date.now() > end) throw new Error(`never true: ${condition}`);
  }
}

/** A connected client. received, updates, commands: its events. isOffline: it cannot log in. drop: decides which frames it never gets. */
export async function connect(backend, uid, options) {
  class LossySocket extends WebSocket {
    emit(name, data, ...rest) { return (name === "message" && client.drop(JSON.parse(data))) || super.emit(name, data, ...rest); }
  }
  const headers = () => client.isOffline ? Promise.reject(new Error("offline")) : { user: uid };
  const client = new WukongClient({ backend, headers, WebSocket: LossySocket, ...options });
  Object.assign(client, { received: [], updates: [], commands: [], drop: () => false });
  client.on("message", message => client.received.push(message));
  client.on("update", message => client.updates.push(message));
  client.on("command", command => client.commands.push(command));
  client.start();
  await new Promise(resolve => client.on("hints", resolve));
  await client.refresh();
  return client;
}
