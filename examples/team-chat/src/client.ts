/** The Wukong client, and the context that gives it to components. The client holds all state of the chats. */
import { createContext, use } from "react";
import { ActionFailed, PERSON, WukongClient } from "wukong-im-client";
import { createIndexedDbStorage } from "wukong-im-client/indexeddb";
import { showError } from "./components/Toast";
import { type Account, fetchSession } from "./session";

/** onEnd: the login has expired, or the user has logged out in another tab. */
export function startClient({ uid, url }: Account, onEnd: () => void): WukongClient {
  const client = new WukongClient({
    url,
    uid,
    token: async () => {
      const session = await fetchSession();
      if (session && session.url !== url) {
        location.reload(); // the stored address is out of date
      }
      // Another user may have logged in from another tab.
      return session?.uid === uid ? session.token : null;
    },
    keepFailed: true,
    // It has the chats and what waits to be sent, so the page works without a network.
    storage: createIndexedDbStorage(),
    // A real app fetches names and avatars from its back end here. Channels have their names in `chat.data`.
    profiles: (ids, type) => Object.fromEntries(ids.map((id) => [id, { name: type === PERSON ? capitalize(id) : id }])),
  });
  client.on("state", ({ error }) => error?.status === 401 && onEnd());
  // An action from before a reload has no promise that could report its failure.
  client.on("error", (error) => error instanceof ActionFailed && showError(error));
  client.start();
  return client;
}

function capitalize(uid: string): string {
  return uid.charAt(0).toUpperCase() + uid.slice(1);
}

export const ClientContext = createContext<WukongClient | undefined>(undefined);

export function useClient(): WukongClient {
  return use(ClientContext) as WukongClient;
}
