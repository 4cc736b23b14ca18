/** What the parts for a chat's threads need of the chat, of its threads and of the list. */
import type { Bodies, BodyInChat, CallName } from "../calls.js";
import type { ChatEntry } from "../chats/chat-entry.js";
import type { ChatReader } from "../chats/chat-reader.js";
import type { ChatView } from "../chats/chat-view.js";
import type { DeliveryStart } from "../chats/delivery-start.js";
import type { MessageStore } from "../chats/message-store.js";
import type { Context } from "../context.js";
import type { KeyedMessages } from "../files/keyed-messages.js";

export interface ParentChat {
  readonly id: string;
  readonly type: number;
  readonly store: MessageStore;
  readonly entry: ChatEntry;
  readonly view: ChatView;
  readonly keyed: KeyedMessages;
  readonly isOpen: boolean;
  readonly isListed: boolean;
  readonly lacksEntry: boolean;
  /** Whether the chat's last entry names all replies that the server has not pushed. */
  readonly hasMissedNoReplies: boolean;
  toBody<Name extends CallName>(fields: BodyInChat<Name>): Bodies[Name];
  render(): void;
  syncEntry(): Promise<void>;
  waitForTurn(): Promise<void>;
}

export interface ThreadsContext extends Context {
  list: {
    readonly entries: { readonly start: DeliveryStart };
    readonly tracksUnreadThreads: boolean;
    find(id: string, type: number): { readonly store: MessageStore } | undefined;
    peek(id: string, type: number): { readonly reader: ChatReader };
    render(changed: ParentChat): void;
  };
}
