/** The table of what a chat must read. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { addReads, findReads } from "../src/client/chats/reads.js";

const CLOSED = { hasEntry: true, hasMessages: true, hasBegun: true, isLoaded: true };
const FOLLOWED = { ...CLOSED, isFollowed: true };
const OPEN = { ...FOLLOWED, isOpen: true };

/** For each cause: an open chat, a followed one, a closed one, and a closed one without an entry. */
const TABLE = {
  edited: ["changes edits", "changes edits", "drop", "drop"],
  stale: ["changes counts", "", "", "drop"],
  unlisted: ["", "newest", "", ""],
  message_updated: ["changes edits", "", "", "changes"],
  message_reacted: ["changes", "", "", ""],
  message_pinned: ["changes", "", "", ""],
  message_read: ["changes counts", "", "", ""],
  chat_changed: ["changes", "", "", ""],
};

function describeReads(cause, chat) {
  const reads = findReads(cause, chat);
  return reads === "drop"
    ? reads
    : Object.keys(reads)
        .filter((name) => reads[name])
        .join(" ");
}

for (const [cause, expected] of Object.entries(TABLE)) {
  test(`the cause ${cause} leads to the reads of its row`, () => {
    assert.deepEqual(
      [OPEN, FOLLOWED, CLOSED, { ...CLOSED, hasEntry: false }].map((chat) => describeReads(cause, chat)),
      expected,
    );
  });
}

test("a chat that has nothing yet reads no changes", () => {
  assert.deepEqual(
    [
      describeReads("stale", {}),
      describeReads("message_updated", {}),
      describeReads("stale", { ...OPEN, isLoaded: false }),
    ],
    ["", "", ""],
  );
});

test("added reads never cancel earlier ones", () => {
  const reads = { changes: true, reread: [3, 4], guesses: [1, 9] };
  addReads(reads, { changes: false, pins: true, reread: [1, 2], guesses: [5, 12] });
  assert.deepEqual(reads, { changes: true, pins: true, reread: [1, 4], guesses: [1, 12] });
});
