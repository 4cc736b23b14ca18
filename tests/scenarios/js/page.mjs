/** Serves an empty page with the client as `window.client`, its calls, and a storage that takes uploads. */
import { readFileSync } from "node:fs";
import { createHandler } from "wukong-im-client/backend";
import { api, listen } from "./setup.mjs";

const PAGE = `<!doctype html><link rel="icon" href="data:"><script type="module">
  import { WukongClient } from "/chat/wukong-client.js";
  const upload = () => ({ uploadUrl: "/upload", url: "/picture.png" });
  window.client = new WukongClient({ backend: "/chat", keepFailed: true, storage: localStorage, upload });
  window.chat = client.chat("pia");
  chat.subscribe(() => {});
  client.start();
</script>`;

/** With the query "cut", its back end never answers. */
const OFFLINE_PAGE = `<!doctype html><link rel="icon" href="data:"><script type="module">
  import { WukongClient } from "/chat/wukong-client.js";
  import { createIndexedDbStorage } from "/indexeddb.js";
  const backend = location.search ? () => new Promise(() => {}) : "/chat";
  window.storage = createIndexedDbStorage();
  const upload = () => ({ uploadUrl: "/upload", url: "/map.txt" });
  window.client = new WukongClient({ backend, uid: "paul", storage, upload, keepFailed: true });
  client.chat("olga").subscribe(() => {});
  client.start();
</script>`;

const chat = createHandler(api, { authenticate: () => "paul" });
const url = await listen(async (request, response) => {
  if (request.url.startsWith("/chat/")) {
    return chat(request, response);
  }
  if (request.url === "/indexeddb.js") {
    const source = readFileSync(new URL(import.meta.resolve("wukong-im-client/indexeddb")));
    return response.setHeader("Content-Type", "text/javascript").end(source);
  }
  if (request.url.startsWith("/offline")) {
    return response.end(OFFLINE_PAGE);
  }
  await request.toArray();
  response.end(request.method === "GET" ? PAGE : "");
});
console.log(url);
process.stdin.resume();
