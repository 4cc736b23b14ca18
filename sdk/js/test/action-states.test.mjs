/** The states of an action, and the order in a chat's queue. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { BackendError } from "../src/client/errors.js";
import { Item } from "../src/client/outbox/item.js";
import { Queue } from "../src/client/outbox/queue.js";
import { isTemporary } from "../src/client/outbox/requests.js";
import { timedTest } from "./exact-clock.mjs";

const SENT = { messageId: "1", messageSeq: 1 };
const text = (fields, hasWaited = true) => new Item({ name: "send", ...fields }, undefined, { hasWaited });
const file = () => text({ file: {} });
const change = (body = {}) => text({ name: "set_chat", body });
const TRANSITIONS = {
  fail: [new Error("refused"), "failed"],
  onFound: [SENT, "found"],
  adopt: [{ name: "send" }, "waiting"],
  release: [undefined, "waiting"],
};

function after(method, item) {
  item[method](TRANSITIONS[method][0]);
  return item;
}

for (const [method, [, state]] of Object.entries(TRANSITIONS)) {
  test(`${method} ends the request and the timer`, ({ mock }) => {
    mock.timers.enable({ apis: ["setTimeout"] });
    const running = text();
    const delayed = text();
    const cancel = mock.fn();
    running.begin().cancel = cancel;
    delayed.delay(10, assert.fail);
    assert.deepEqual([after(method, running).state, after(method, delayed).state], [state, state]);
    mock.timers.tick(10);
    assert.equal(cancel.mock.callCount(), 1);
  });
}

test("a closed connection ends only a transmission", () => {
  for (const [item, state] of [
    [text({}, false), "waiting"],
    [file(), "running"],
    [change(), "running"],
  ]) {
    item.begin();
    item.onClosed();
    assert.deepEqual([item.state, item.hasWaited, item.wasCutOff], [state, true, state === "waiting"]);
  }
});

test("a login ends a delay, but no failure", () => {
  const item = change();
  item.backOff(assert.fail);
  item.onLogin();
  assert.deepEqual([item.state, item.failingSinceMs], ["waiting", undefined]);
  after("fail", item).onLogin();
  assert.equal(item.state, "failed");
});

test("a message stays found when another tab changes it", () => {
  assert.equal(after("adopt", after("onFound", text())).found, SENT);
});

/** The items, and the indexes of those that may begin. */
const QUEUES = {
  "messages follow each other without an answer": [
    [text(), text()],
    [0, 1],
  ],
  "a change waits for a message": [[text(), change()], [0]],
  "a change waits for a change": [[change(), change()], [0]],
  "a message that has waited follows a change": [[change(), text()], [0]],
  "a new message overtakes a change": [
    [change(), text({}, false)],
    [0, 1],
  ],
  "no message overtakes a deletion": [[change({ deleted: true }), text({}, false)], [0]],
  "only a signal overtakes a file": [
    [file(), text({}, false), text({ noPersist: true }, false)],
    [0, 2],
  ],
  "one file is uploaded at a time": [[file(), file(), file(), file()], [0]],
  "failed and found messages hold up nothing": [[after("onFound", text()), after("fail", file()), change()], [2]],
  "a reply waits for its original, and holds up the next": [[text(), text({ quotedNo: "0" }), text()], [0]],
};

for (const [title, [items, expected]] of Object.entries(QUEUES)) {
  test(`in a queue, ${title}`, () => {
    const queue = new Queue("team");
    for (const [index, item] of [...items.entries()].reverse()) {
      Object.assign(item.action, { id: `${index}`, clientMsgNo: `${index}`, createdAtMs: index });
      queue.put(item);
    }
    const begun = [];
    for (const item of queue.findDue()) {
      item.begin().cancel = () => {};
      begun.push(items.indexOf(item));
    }
    assert.deepEqual(begun, expected);
  });
}

test("ids order the actions of one moment, and a new one follows although the clock was set back", () => {
  const queue = new Queue("team");
  const createdAtMs = Date.now() + 1e6;
  for (const id of "bac") {
    queue.put(text({ id, createdAtMs }));
  }
  assert.equal(queue.items.map((item) => item.action.id).join(""), "abc");
  assert.equal(queue.nextCreatedAtMs, createdAtMs + 1);
});

test("only failures of the network and of a busy server are temporary", () => {
  const temporary = [undefined, 0, 200, 401, 408, 429, 502, 503, 504];
  const all = [...temporary, 400, 403, 404, 409, 500];
  assert.deepEqual(
    all.filter((status) => isTemporary(new BackendError("", status))),
    temporary,
  );
  assert.ok(!isTemporary(new BackendError("needs a cluster upgrade", 503)));
});

timedTest("after a retry, the delays begin with the shortest again", async (clock) => {
  const item = file();
  const measureDelay = () => {
    item.backOff(() => {});
    return clock.untilChange(() => item.state);
  };
  const firstMs = await measureDelay();
  after("fail", item).retry({}, false);
  assert.equal(await measureDelay(), firstMs);
});
