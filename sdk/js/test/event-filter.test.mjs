import assert from "node:assert/strict";
import { test } from "node:test";
import { EventFilter } from "../src/client/chats/event-filter.js";

const START_ID = 100;
const before = (messageSeq) => ({ messageSeq, messageId: `${START_ID}` });
const after = (messageSeq, later = 1) => ({ messageSeq, messageId: `${START_ID + later}` });

function create({ position, mark } = {}) {
  const store = { position, checkpoint: { mark } };
  const filter = new EventFilter(store, (id) => Number(id) <= START_ID);
  const admit = (...messages) => messages.filter((each) => filter.admit(each)).map((each) => each.messageSeq);
  return { store, filter, admit };
}

test("a chat has no resumption until its first new message, after which none is old", () => {
  const { filter, admit } = create({ position: 2 });
  assert.deepEqual([admit(before(3)), filter.isUnsure, filter.resumption], [[], true, undefined]);
  assert.deepEqual(admit(after(4), before(5)), [4, 5]);
  assert.deepEqual(filter.resumption, { position: 2, maxId: undefined });
});

test("a message after the lowest known end of the old ones is new, whatever its id is", () => {
  const { filter, admit } = create({ position: 2 });
  filter.markNewAfter(4);
  filter.markNewAfter(6);
  assert.deepEqual(admit(before(4), before(5)), [5]);
});

test("all messages after a saved position are new, unless the server was installed anew", () => {
  const { filter, admit } = create({ position: 2 });
  filter.onResumed();
  assert.deepEqual(admit(before(3)), [3]);
  filter.onNewInstallation();
  assert.deepEqual(admit(before(1), after(2)), [2]);
});

test("the absences of several answers add up, and after a loss remain only for the held messages", () => {
  const { filter, admit } = create({ position: 1 });
  filter.addAbsences([[2, 4]]);
  filter.addAbsences([
    [3, 3],
    [6, 6],
  ]);
  assert.deepEqual(admit(...[2, 3, 4, 5, 6, 7].map((seq) => after(seq))), [5, 7]);
  filter.onLoss(1, [4]);
  assert.deepEqual(admit(after(2), after(4)), [2]);
});

test("after a loss, ids tell the new messages from the delivered ones, also through a second loss", () => {
  const maxId = START_ID + 10;
  const { store, filter, admit } = create({ position: 5, mark: { seq: 5, maxId } });
  admit(after(5, 10));
  filter.onLoss(4, []);
  Object.assign(store, { position: 1, checkpoint: { mark: { seq: 1, maxId: 1 } } });
  filter.onLoss(4, []);
  assert.deepEqual(filter.resumption, { position: 4, maxId });
  assert.deepEqual(admit(after(2, 10), after(3, 11), after(4, 12)), [3, 4]);
});

test("a loss from before the start leaves the messages old that were sent before the start", () => {
  const { filter, admit } = create({ position: 5, mark: { seq: 5, maxId: 1 } });
  filter.markNewAfter(5);
  filter.onLoss(5, []);
  assert.deepEqual(admit(before(4), after(5)), [5]);
});
