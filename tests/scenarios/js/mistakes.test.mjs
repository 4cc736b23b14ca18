/** Wrong arguments and failing functions of a program fail alone: its client stays usable, also after a reconnect. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { WebSocket } from "ws";
import { WukongClient } from "wukong-im-client";
import { signToken } from "wukong-im-client/backend";
import { api, until } from "./setup.mjs";

const HUGE = "长".repeat(400_000);
const LIMIT = { timeout: 60_000 };
const url = (await api.getRoute()).ws_addr;

/** toOptions gets a valid login. */
async function connect(context, toOptions = (login) => login) {
  const uid = crypto.randomUUID();
  const client = new WukongClient({
    WebSocket,
    ...toOptions({ url, uid, token: await signToken(process.env.WUKONG_SECRET, uid) }),
  });
  context.after(() => client.stop());
  client.start();
  await until(() => client.state === "connected");
  return client;
}

test("a message with a wrong id is rejected, and the next one is stored", LIMIT, async (context) => {
  for (const client of [await connect(context), await connect(context, (login) => ({ login: () => login }))]) {
    for (const id of [7, 7n, Buffer.from("bob"), {}, HUGE, "b\ud800"]) {
      await assert.rejects(client.send(id, 1, {}));
      await assert.rejects(client.send("bob", 1, {}, { clientMsgNo: id }));
    }
    await assert.rejects(client.send(undefined, 1, {}), TypeError);
    client.reconnect();
    assert.equal((await client.send("bob", 1, {})).messageSeq, 1);
  }
});

test("a call that can't be written is rejected, and doesn't hold up its chat", LIMIT, async (context) => {
  const client = await connect(context);
  const chat = client.chat("bob");
  chat.subscribe(() => {});
  await chat.send("hello");
  await until(() => chat.messages[0]?.messageSeq);
  await assert.rejects(client.block(7n), TypeError);
  await assert.rejects(chat.react(chat.messages[0], 7n), TypeError);
  await assert.rejects(chat.edit(chat.messages[0], HUGE), { code: "too_large" });
  client.reconnect();
  assert.equal((await chat.send("again")).messageSeq, 2);
});

test("a failure of the function for the token or the address leads to another attempt", LIMIT, async (context) => {
  const failures = [() => assert.fail("down"), () => Promise.reject(), () => 7n];
  await Promise.all(
    failures.flatMap((fail) =>
      ["token", "url"].map(async (field) => {
        let count = 0;
        const read = async (login) => (++count === 2 ? fail() : login[field]);
        const client = await connect(context, (login) =>
          field === "token"
            ? { ...login, token: () => read(login) }
            : { login: async () => ({ ...login, url: await read(login) }) },
        );
        client.reconnect();
        await client.send("bob", 1, {});
        assert.ok(count >= 3);
      }),
    ),
  );
});

test("the failure of an async listener is logged, and later messages arrive", LIMIT, async (context) => {
  const logged = new Set();
  context.mock.method(console, "error", (_, error) => logged.add(error.message));
  const client = await connect(context);
  client.subscribe(async () => assert.fail("list"));
  client.on("message", async (message) => assert.fail(message.text));
  for (const payload of ["one", "two"]) {
    await api.messageSend({ from_uid: "bob", channel_id: client.uid, channel_type: 1, payload });
  }
  await until(() => logged.has("two"));
  assert.deepEqual([...logged], ["list", "one", "two"]);
});
