/** The menu items that block and unblock users. */
import type { Context } from "./context.js";
import type { MenuItem } from "./menu.js";

/** Returns the items that block and unblock this user. anchor: the button of their menu. */
export function createBlockItems(context: Context, uid: string, anchor: HTMLElement) {
  const { client, words, menu } = context;
  const name = words.nameUser(uid);
  const label = words.get("block", { name });
  const confirmed: MenuItem = { label, icon: "block", isDangerous: true, run: () => client.block(uid) };
  const block: MenuItem = {
    ...confirmed,
    run: () => menu.ask(anchor, words.get("confirmBlock", { name }), [confirmed]),
  };
  const unblock: MenuItem = { label: words.get("unblock", { name }), icon: "block", run: () => client.unblock(uid) };
  return { block, unblock };
}
