/**
 * The JavaScript clients of reconnects.py. They follow the protocol of reconnects_clients.py, but drop their first
 * connection themselves. Bots listen to all messages, and pages only show their list of chats.
 */
import { once } from "node:events";
import { pathToFileURL } from "node:url";

const [checkout, kind, secret, url, clientsCount, messagesCount] = process.argv.slice(2);
const { WukongClient } = await import(pathToFileURL(`${checkout}/sdk/js/wukong-client.js`));
const { signToken } = await import(pathToFileURL(`${checkout}/sdk/js/backend.js`));
const LOGINS_AT_ONCE_COUNT = 50;

/** Resolves when the client has this many unread messages, and a bot has also been given the new ones. */
function waitForMessages(client, unreadCount, newCount) {
  return new Promise((resolve) => {
    let receivedCount = kind === "bots" ? 0 : newCount;
    const check = () => client.unread >= unreadCount && receivedCount >= newCount && resolve();
    if (kind === "bots") {
      client.on("message", () => {
        receivedCount++;
        check();
      });
    }
    client.subscribe(check);
  });
}

async function logIn(uid) {
  const client = new WukongClient({ url, uid, token: await signToken(secret, uid) });
  // A busy node rejects calls, which the client repeats.
  client.on("error", () => {});
  const hasList = waitForMessages(client, Number(messagesCount), 0);
  client.start();
  await hasList;
  await client.refresh();
  return client;
}

const uids = Array.from({ length: Number(clientsCount) }, (_, number) => `user-${number}`);
const clients = [];
while (uids.length > 0) {
  clients.push(...(await Promise.all(uids.splice(0, LOGINS_AT_ONCE_COUNT).map(logIn))));
}
for (const client of clients) {
  client.pause();
}
console.log("ready");
await once(process.stdin, "data");
const before = process.cpuUsage();
const received = clients.map((client) => waitForMessages(client, 2 * messagesCount, Number(messagesCount)));
for (const client of clients) {
  client.resume();
}
await Promise.all(received);
const { user, system } = process.cpuUsage(before);
console.log((user + system) / 1e6);
