/**
 * The switches of a chat, such as `muted`. Their names are generated from the server's.
 *
 * These functions are not methods of Chat, because a program that builds a Chat for its tests would lack them.
 */
import { CHAT_SWITCHES, type ChatSwitches } from "../answers.js";
import type { Chat } from "./chat.js";

/** Returns all switches of a chat. */
export function getSwitches(chat: Chat): ChatSwitches {
  const switches = {} as ChatSwitches;
  for (const name of CHAT_SWITCHES) {
    switches[name] = Boolean(chat.entry.current[name]);
  }
  return switches;
}

/** Sets a switch on all devices of the user. It shows at once, and goes back if it fails. */
export function setSwitch(chat: Chat, name: keyof ChatSwitches, isOn: boolean): Promise<void> {
  // The call has other fields too, such as `deleted`.
  if (!CHAT_SWITCHES.includes(name)) {
    throw new TypeError(`the name of a chat switch must be one of: ${CHAT_SWITCHES.join(", ")}`);
  }
  return chat.change({ name: "set_chat", body: { [name]: isOn } });
}
