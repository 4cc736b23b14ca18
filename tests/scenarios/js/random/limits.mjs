/** The tiny pages and time windows of a run. They replace constants in a copy of the built client. */
import assert from "node:assert/strict";
import { Dice } from "./dice.mjs";

/** The client's allowance for the clocks of nodes, which is a minute in a real build. */
export const CLOCK_SKEW_S = 1;

export const drawSize = (dice) => 1 + dice.below(5);

const dice = new Dice(`${process.env.SEED} limits`);

/** By module of sdk/js/src/client, the new values of its constants. */
export const LIMITS = {
  "chats/delivery-start": { CLOCK_SKEW_S },
  "chats/entry-sync": { PAGE_COUNT: drawSize(dice), RECOUNT_MS: 100 },
  "chats/chat-reader": {
    CATCH_UP_PAGE_COUNT: drawSize(dice),
    CATCH_UP_LIMIT_COUNT: drawSize(dice),
    PRELOAD_COUNT: drawSize(dice),
    SEQS_LIMIT_COUNT: drawSize(dice),
  },
  "chats/chat": { STORED_GAP_LIMIT_COUNT: drawSize(dice) },
  "threads/chat-threads": { PAGE_COUNT: drawSize(dice) },
  "threads/reply-log": { PAGE_COUNT: drawSize(dice), HELD_LIMIT_COUNT: drawSize(dice) },
  "threads/reply-updates": { PAGE_COUNT: drawSize(dice) },
  "threads/summaries": { SPARE_LIMIT_COUNT: drawSize(dice) },
};

/** Returns the text of wukong-client.js with these limits. Its bundler numbers the names that several modules use. */
export function shrinkLimits(client) {
  let text = client;
  for (const [module, constants] of Object.entries(LIMITS)) {
    for (const [name, value] of Object.entries(constants)) {
      const pattern = new RegExp(`(// src/client/${module}\\.ts\n(?:.+\n)*?var ${name}\\d* = ).*;`);
      assert.ok(pattern.test(text), `${module}.ts has no constant ${name}; update limits.mjs`);
      text = text.replace(pattern, (_, start) => `${start}${value};`);
    }
  }
  return text;
}
