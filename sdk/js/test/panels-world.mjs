/** The context of an element with all features, and a server that also answers `search`, `members` and `presence`. */
import { Words } from "../src/elements/texts/words.js";
import { setGlobal } from "./exact-clock.mjs";

export const PANEL_CALLS = ["search", "members", "presence"];

export function createWords(client, testContext, markdown = null) {
  setGlobal(testContext, "navigator", { language: "en" });
  return new Words(client, "en", undefined, markdown);
}

/** Returns a page as the server does. The cursor is an index. */
export function findPage(items, cursor, count) {
  const end = Number(cursor ?? 0) + count;
  return [items.slice(end - count, end), end < items.length ? `${end}` : ""];
}

/** Starts a client. `page.isVisible` says whether the user sees the element. */
export async function openElement(world, testContext, options) {
  const { client, chat } = await world.start(options);
  const context = {
    client,
    host: { features: "search members online" },
    notices: { isBanned: false },
    words: createWords(client, testContext),
    redraw: () => {},
  };
  const grant = (calls) => {
    world.pushEvent("message_updates.ready", { enabled: true, calls: ["sync", "messages", "blocked", ...calls] });
    return world.pass(100);
  };
  await grant(PANEL_CALLS);
  world.calls = [];
  /** Returns the bodies of the calls with this name since the last use. */
  const takeCalls = (name) => {
    const found = world.calls.filter((each) => each.name === name);
    world.calls = world.calls.filter((each) => each.name !== name);
    return found;
  };
  return { client, chat, context, grant, takeCalls, page: { isVisible: true } };
}
