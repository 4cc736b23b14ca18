/** The Wukong client, and the hooks with which components follow it. The client holds all state of the chats. */
import { createContext, use, useSyncExternalStore } from "react";
import { type Chat, GROUP, type Message, WukongClient } from "wukong-im-client";
import { fetchSession, post, type Session } from "./backend";

export function startClient({ uid, url }: Session): WukongClient {
  const client = new WukongClient({
    url,
    uid,
    token: async () => {
      const session = await fetchSession();
      // Another user may have logged in from another tab.
      return session?.uid === uid ? session.token : null;
    },
    keepFailed: true,
    // A reply only names its original, so a deleted message leaves no copy on the server.
    quoteCopy: false,
    storage: localStorage,
    // A real app fetches names and avatars from its back end here.
    profiles: (ids, type) => Object.fromEntries(ids.map((id) => [id, { name: nameOf(id, type) }])),
    upload: ({ name, type, size }) => post("uploads", { name, type, size }),
  });
  client.on("state", ({ error }) => error?.status === 401 && location.reload());
  client.start();
  return client;
}

function nameOf(id: string, type: number): string {
  // The back end appends a random part to the ids of channels.
  return type === GROUP ? id.replace(/\.[0-9a-f]{16}$/, "") : id.charAt(0).toUpperCase() + id.slice(1);
}

export const ClientContext = createContext<WukongClient | undefined>(undefined);

export function useClient(): WukongClient {
  return use(ClientContext) as WukongClient;
}

/** Renders the component again after each change of a chat, a profile or the connection. */
export function useChats(): readonly Chat[] {
  const client = useClient();
  return useSyncExternalStore(client.subscribe, () => client.chats);
}

/** Keeps the chat open: the client loads its history, and follows edits, reactions and read counts. */
export function useMessages(chat: Chat): readonly Message[] {
  return useSyncExternalStore(chat.subscribe, () => chat.messages);
}
