import { Ban } from "lucide-react";
import { useClient } from "../client";
import { SYSTEM } from "../format";
import { showError } from "./Toast";

/** A blocked user cannot write to this one, and the client hides their messages in channels. */
export function BlockButton({ uid }: { uid: string }) {
  const client = useClient();
  if (uid === client.uid || uid === SYSTEM || !client.supports("block")) {
    return null;
  }
  const isBlocked = client.blocked.includes(uid);
  const toggle = () => (isBlocked ? client.unblock(uid) : client.block(uid)).catch(showError);
  return (
    <button type="button" className="option" onClick={toggle}>
      <Ban /> {isBlocked ? "Unblock" : "Block"}
    </button>
  );
}
