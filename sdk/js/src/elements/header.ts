/** The header of the open chat, with the chat's menu. */
import { PERSON } from "../client/channel.js";
import type { Chat } from "../wukong-client.js";
import { listChatActions, listUnblockable } from "./action-rules.js";
import { createBlockItems } from "./blocking.js";
import type { Context } from "./context.js";
import { drawChatAvatar, drawIconButton } from "./controls.js";
import { createDeleteItem } from "./deletion.js";
import { h, type VNode } from "./dom.js";
import type { MenuItem } from "./menu.js";
import { drawWithPresence } from "./panels/member-list.js";
import type { SidePanel } from "./panels/side-panel.js";
import { describeChat } from "./panels/status.js";

export function drawHeader(context: Context, chat: Chat, panel: SidePanel): VNode {
  const { words, choose, menu, host } = context;
  const name = words.nameChat(chat);
  const label = words.get("chatActions");
  const status = describeChat(words, chat, panel.roster);
  const isOnline = chat.type === PERSON && panel.roster.findPresence(chat.id)?.isOnline;
  const openMenu = (event: Event) => {
    const anchor = event.currentTarget as HTMLElement;
    menu.open({ anchor, label, items: listItems(context, chat, anchor) });
  };
  return h(
    "div.heading",
    {},
    choose && drawIconButton("back", words.get("back"), { class: "back", onclick: () => choose(null) }),
    drawWithPresence(drawChatAvatar(name, chat), isOnline),
    h("div.title", {}, h("h2.clipped", {}, name), h("small.clipped", {}, h("slot", { name: "status" }, status))),
    h("slot", { name: "actions" }),
    ...panel.drawButtons(),
    listItems(context, chat, host).length > 0 &&
      drawIconButton("more", label, { "aria-haspopup": "menu", onclick: openMenu }),
  );
}

function listItems(context: Context, chat: Chat, anchor: HTMLElement): MenuItem[] {
  const { words, choose, menu } = context;
  const markUnread = () => {
    choose?.(null);
    return chat.markUnread();
  };
  const blocked = chat.type === PERSON ? [] : listUnblockable(context, chat);
  // Creating these items before the click lets the names load.
  const unblockItems = words.sortUsers(blocked).map((uid) => createBlockItems(context, uid, anchor).unblock);
  const listBlocked = () => menu.ask(anchor, words.get("blockedUsers"), unblockItems);
  const items = {
    markUnread: { label: words.get("markUnread"), icon: "chat", run: markUnread },
    mute: { label: words.get("mute"), icon: "muted", run: () => chat.setMuted(true) },
    unmute: { label: words.get("unmute"), icon: "bell", run: () => chat.setMuted(false) },
    pinChat: { label: words.get("pinChat"), icon: "pin", run: () => chat.setPinned(true) },
    unpinChat: { label: words.get("unpinChat"), icon: "pin", run: () => chat.setPinned(false) },
    blockedUsers: { label: words.get("blockedUsers"), icon: "block", run: listBlocked },
    ...createBlockItems(context, chat.type === PERSON ? chat.id : "", anchor),
    deleteChat: createDeleteItem(context, chat, anchor),
  } as const;
  return listChatActions(context, chat).map((name) => items[name]);
}
