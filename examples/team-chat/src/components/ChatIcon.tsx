import { Hash, Megaphone } from "lucide-react";
import { type Chat, PERSON } from "wukong-im-client";
import { Avatar } from "./Avatar";

export function ChatIcon({ chat, isOnline }: { chat: Chat; isOnline?: boolean }) {
  if (chat.type === PERSON) {
    return <Avatar uid={chat.id} isOnline={isOnline} />;
  }
  return chat.rules.post === "moderators" ? <Megaphone /> : <Hash />;
}
