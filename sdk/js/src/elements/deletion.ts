/** The menu item that deletes a chat for the user, after a confirmation. */
import type { Chat, Message } from "../wukong-client.js";
import type { Context } from "./context.js";
import type { MenuItem } from "./menu.js";

/** anchor: the button of the item's menu. */
export function createDeleteItem(context: Context, chat: Chat, anchor: HTMLElement): MenuItem {
  const { words, menu } = context;
  const item = { label: words.get("deleteChat"), icon: "recall", isDangerous: true } as const;
  const ask = () => {
    const effects = [
      words.get("deleteRemovesMessages"),
      ...(listUnsent(chat).length > 0 ? [words.get("deleteDiscardsUnsent")] : []),
    ];
    const confirmed = { ...item, run: () => deleteChat(context, chat) };
    menu.ask(anchor, words.get("confirmDeleteChat"), [confirmed], effects);
    // "Cancel" gets the focus, so that a second Enter deletes nothing.
    context.focus(".menu button:last-child");
  };
  return { ...item, run: ask };
}

function listUnsent(chat: Chat): Message[] {
  return chat.store.outgoing.filter((each) => each.messageSeq === 0);
}

/** The chat leaves the list at once, also offline, and returns if the server rejects the deletion. */
function deleteChat({ client, choose, notices }: Context, chat: Chat): Promise<void> {
  // They would keep the chat in the list.
  for (const message of listUnsent(chat)) {
    chat.discard(message);
  }
  if (choose) {
    choose(null);
  } else if (client.state !== "connected") {
    // The chat stays open, and shows its messages until the server has deleted them.
    notices.confirm("deleteWaits");
  }
  return chat.delete();
}
