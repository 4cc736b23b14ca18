/** The methods of WukongApi that make several requests for one task. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { group, OK, refuse, serve } from "./backend-world.mjs";

const CARD = { ...group("orders"), message_id: "2003124412340256768", payload: "sent" };

test("an erasure follows the cursor, and continues at another node after a failure", async (context) => {
  const responses = [
    { erased: 2, cursor: "first", pending_nodes: [] },
    refuse(503),
    { erased: 3, cursor: "", pending_nodes: [7] },
  ];
  const { api, requests } = serve(context, () => responses.shift(), { url: "a,b" });
  assert.deepEqual(await api.eraseAccount("ann"), { erased: 5, pending_nodes: [7] });
  assert.deepEqual(
    requests.map(({ host, json }) => [host, json]),
    [
      ["a", { uid: "ann" }],
      ["a", { uid: "ann", cursor: "first" }],
      ["b", { uid: "ann", cursor: "first" }],
    ],
  );
});

test("forgetting follows the cursor, and names the nodes of the first response", async (context) => {
  const { api, requests } = serve(context, ({ json }) => {
    return { ...OK, kept: ["messages"], cursor: json.cursor ? "" : "next", pending_nodes: json.cursor ? [] : [7] };
  });
  assert.deepEqual(await api.forgetUser("ann"), { kept: ["messages"], pending_nodes: [7] });
  assert.equal(requests.length, 2);
});

test("the list of members has all pages", async (context) => {
  const { api } = serve(context, ({ path }) => {
    return path.includes("cursor=ben")
      ? { subscribers: ["cy"], next: "" }
      : { subscribers: ["ann", "ben"], next: "ben" };
  });
  assert.deepEqual(await api.listSubscribers(group("team")), ["ann", "ben", "cy"]);
});

test("a download ends with its signal, takes no other server's page, and keeps the URL out of errors", async (context) => {
  const server = serve(context, () => new Response(new ReadableStream(), { headers: { ETag: '"wkfile1"' } }));
  const controller = new AbortController();
  const response = await server.api.downloadFile("secret", controller);
  controller.abort();
  await assert.rejects(response.text(), { name: "AbortError" });
  server.answer = () => "<html>";
  await assert.rejects(server.api.downloadFile("secret"), { status: 502 });
  server.answer = () => Promise.reject(new TypeError("fetch failed", { cause: { code: "ECONNREFUSED" } }));
  await assert.rejects(server.api.downloadFile("secret"), { message: /^(?!.*secret)no response/ });
});

test("requests keep omitted flags, and ask for the membership check", async (context) => {
  const { api, requests } = serve(context, () => Response.json({ status: 200 }));
  await api.channel({ channel_id: "lunch", channel_type: 2 });
  await api.channelInfo({ channel_id: "lunch", channel_type: 2, send_ban: 1 });
  for (const { json, headers } of requests) {
    assert.deepEqual([json.keep_flags, headers["X-Wukong-Check-Membership"]], [1, "1"]);
  }
});

test("an edit has the version and epoch of an unchecked read, and gives up after ten conflicts", async (context) => {
  const page = { start_message_seq: 0, messages: [{ version: "4" }] };
  const { api, requests } = serve(context, ({ path }) => {
    return path === "/messages"
      ? Response.json(page, { headers: { "X-WK-Content-Epoch": "9" } })
      : refuse(409, { code: "content_epoch_conflict" });
  });
  await assert.rejects(api.editMessage(CARD), { code: "content_epoch_conflict" });
  const [read, { json }] = requests;
  assert.equal(read.headers["X-Wukong-Api-Version"], "2");
  assert.deepEqual([json.expected_version, json.expected_content_epoch, requests.length], ["4", "9", 20]);
});
