/** The JavaScript program of chats/receivers.py. Its commands and reports are JSON arrays, one per line. */
import { createInterface } from "node:readline";
import { createBackend, signToken, WukongApi } from "../../../sdk/js/backend.js";
import { WukongClient } from "../../../sdk/js/wukong-client.js";

const { uid, url, secret, api, start, positions } = JSON.parse(process.argv[2]);
const login = api
  ? { backend: createBackend(new WukongApi({ url: api }), uid, { wsUrl: url[0], tokenSecret: secret }) }
  : { url, uid, token: await signToken(secret, uid) };
const client = new WukongClient({ ...login, start, positions });
const report = (...fields) => console.log(JSON.stringify(fields));
client.on("message", ({ channelId, channelType, text }) => report("message", channelId, channelType, text));
client.on("state", ({ state }) => report("state", state));
client.start();

const commands = {
  async send(id, type, text) {
    const [{ status }] = await Promise.allSettled([client.chat(id, type).send(text)]);
    return status === "fulfilled";
  },
  markRead: (id, type) => client.chat(id, type).markRead(),
  open(id, type) {
    const chat = client.chat(id, type);
    return new Promise((resolve) => chat.subscribe((all) => chat.isLoaded && resolve(all.map(({ text }) => text))));
  },
  async stop() {
    const saved = client.positions;
    client.stop();
    return saved;
  },
};
for await (const line of createInterface({ input: process.stdin })) {
  const [number, name, ...values] = JSON.parse(line);
  commands[name](...values).then((result) => report(number, result));
}
process.exit();
