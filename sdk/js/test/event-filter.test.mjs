import assert from "node:assert/strict";
import { test } from "node:test";
import { EventFilter } from "../src/client/chats/event-filter.js";
import { toFirstId } from "../src/client/message.js";

const START_S = 1_800_000_000;
const MAY_BE_OLD = { afterSeq: 2, mayBeOld: { beforeMs: START_S * 1000, lastSeq: 5 } };
const at = (messageSeq, timestamp) => ({ messageSeq, timestamp, messageId: String(BigInt(toFirstId(timestamp))) });
const before = (seq) => at(seq, START_S - 10);
const after = (seq) => at(seq, START_S + 10);

function create({ position, mark, pushedSeq = Infinity } = {}) {
  const store = { position, checkpoint: { mark }, limitToUnpushed: (seq) => Math.min(seq, pushedSeq - 1) };
  const filter = new EventFilter(store);
  const admit = (...messages) => messages.filter((each) => filter.admit(each, false)).map((each) => each.messageSeq);
  return { store, filter, admit };
}

test("after a start from the storage, only the first last seq ends the old messages", () => {
  const { filter, admit } = create({ position: 2 });
  filter.onLastSeq(9);
  filter.onRestored();
  filter.onLastSeq(4);
  filter.onLastSeq(6);
  assert.deepEqual(admit(after(3), after(4), before(5), before(6)), [5, 6]);
});

test("a stored position ends with a sync or a new message, but not with an own one", () => {
  for (const end of [(filter) => filter.onSynced(), (filter) => filter.admit(after(4), false)]) {
    const { filter } = create({ position: 2 });
    filter.onRestored();
    assert.deepEqual([filter.admit(after(3), true), filter.hasStoredPosition], [true, true]);
    end(filter);
    assert.equal(filter.hasStoredPosition, false);
  }
});

test("a pushed message is new in both ranges", () => {
  for (const mark of [(filter) => filter.markOld(5), (filter) => filter.begin(MAY_BE_OLD)]) {
    const { filter, admit } = create({ pushedSeq: 4 });
    mark(filter);
    assert.deepEqual(admit(before(3), before(4)), [4]);
  }
});

test("a chat that may be old has no resumption until its first new message, after which none is old", () => {
  const { store, filter, admit } = create();
  store.position = filter.begin(MAY_BE_OLD);
  assert.deepEqual([admit(before(3)), filter.isUnsure, filter.resumption], [[], true, undefined]);
  assert.deepEqual(admit(after(4), before(5)), [4, 5]);
  assert.deepEqual(filter.resumption, { position: 2, maxId: undefined });
});

test("a chat that has a position takes an unsure range only if that position is a stored one", () => {
  const { filter } = create({ position: 2 });
  filter.begin(MAY_BE_OLD);
  assert.equal(filter.isUnsure, false);
  filter.onRestored();
  filter.begin(MAY_BE_OLD);
  assert.equal(filter.isUnsure, true);
  filter.onNewInstallation();
  assert.equal(filter.isUnsure, false);
});

test("after a loss, ids tell the new messages from the delivered ones, also through a second loss", () => {
  const maxId = toFirstId(START_S);
  const { store, filter, admit } = create({ position: 5, mark: { seq: 5, maxId } });
  filter.markOld(5);
  filter.onLoss(4);
  Object.assign(store, { position: 1, checkpoint: { mark: { seq: 1, maxId: 1 } } });
  filter.onLoss(4);
  assert.deepEqual(filter.resumption, { position: 4, maxId });
  assert.deepEqual(admit(before(2), after(3), after(4)), [3, 4]);
});

test("a loss from before the start leaves the messages old that exist now", () => {
  const { filter, admit } = create({ position: 5, mark: { seq: 5, maxId: toFirstId(START_S), isStored: true } });
  filter.markOld(7);
  filter.onLoss(4);
  assert.deepEqual(admit(after(4), after(5)), [5]);
});
