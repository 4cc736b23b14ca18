/** The open chat is part of the page's address, so reloads, links and the back button work. */
import { useSyncExternalStore } from "react";
import { type Chat, GROUP, PERSON } from "wukong-im-client";
import { useClient } from "./client";

/** The channel that the back end adds each user to. */
export const GENERAL = "general";

export function linkTo({ id, type }: Pick<Chat, "id" | "type">): string {
  const link = `#${new URLSearchParams({ [type === PERSON ? "person" : "channel"]: id })}`;
  return type === PERSON || type === GROUP ? link : `${link}&type=${type}`;
}

function subscribe(listener: () => void): () => void {
  addEventListener("hashchange", listener);
  return () => removeEventListener("hashchange", listener);
}

export function useOpenChat(): Chat {
  const client = useClient();
  const fields = new URLSearchParams(useSyncExternalStore(subscribe, () => location.hash.slice(1)));
  const person = fields.get("person");
  // The id of the chat with the system account is empty.
  return person === null
    ? client.chat(fields.get("channel") || GENERAL, Number(fields.get("type")) || GROUP)
    : client.chat(person, PERSON);
}
