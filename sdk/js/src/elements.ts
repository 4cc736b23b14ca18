/** The custom elements <wukong-chat> and <wukong-inbox>. Importing this module in a browser registers them. */
import { WukongChatElement } from "./elements/chat-element.js";
import { WukongInboxElement } from "./elements/inbox-element.js";
import type { ChatChangeEvent, ElementEvents, MessageMenuEvent, ThreadChangeEvent } from "./elements/options.js";

export type { Action, AnyAction, Texts } from "./elements/options.js";
export { type ChatChangeEvent, type MessageMenuEvent, type ThreadChangeEvent, WukongChatElement, WukongInboxElement };

declare global {
  interface HTMLElementTagNameMap {
    "wukong-chat": WukongChatElement;
    "wukong-inbox": WukongInboxElement;
  }
  interface HTMLElementEventMap extends ElementEvents {}
}

// A server has no registry, and a page may load two copies of this file.
if (globalThis.customElements && !customElements.get("wukong-chat")) {
  customElements.define("wukong-chat", WukongChatElement);
  customElements.define("wukong-inbox", WukongInboxElement);
}
