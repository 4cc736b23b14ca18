import { ChevronDown, LogOut, Mic, MicOff, UserMinus } from "lucide-react";
import type { Chat } from "wukong-im-client";
import { post } from "../backend";
import { useClient } from "../client";
import { nameOf } from "../format";
import { type Member, useMembers } from "../useMembers";
import { Avatar } from "./Avatar";
import { BlockButton } from "./BlockButton";
import { FieldForm } from "./FieldForm";
import { Panel } from "./Panel";
import { showError, showNotice } from "./Toast";

export const MUTE_S = 3_600;

export function Members({ chat, onClose }: { chat: Chat; onClose: () => void }) {
  const [members, reload] = useMembers(chat);
  const add = (name: string) => post("members/add", { channel: chat.id, name }).then(reload);

  return (
    <Panel title="Members" onClose={onClose}>
      <FieldForm label="First name" action="Add" onSubmit={add} />
      {members.map((member) => (
        <MemberRow key={member.uid} chat={chat} member={member} onChange={reload} />
      ))}
    </Panel>
  );
}

function MemberRow({ chat, member, onChange }: { chat: Chat; member: Member; onChange: () => void }) {
  const client = useClient();
  const { uid } = member;
  const name = nameOf(client.profile(uid));
  const remove = () => post("members/remove", { channel: chat.id, uid }).then(onChange, showError);
  const mute = () => chat.muteMember(uid, MUTE_S).then(() => showNotice(`${name} is muted for an hour.`), showError);
  const unmute = () => chat.unmuteMember(uid).then(() => showNotice(`${name} can write again.`), showError);

  return (
    <details className="member" name="member">
      <summary>
        <Avatar uid={uid} isOnline={member.isOnline} />
        <span className="name">{name}</span>
        {member.isModerator && <span className="tag">Moderator</span>}
        {client.blocked.includes(uid) && <span className="tag bad">Blocked</span>}
        <ChevronDown />
      </summary>
      {uid === client.uid && (
        <button type="button" className="option" onClick={() => confirm("Leave this channel?") && remove()}>
          <LogOut /> Leave
        </button>
      )}
      <BlockButton uid={uid} />
      {chat.isModerator && !member.isModerator && (
        <>
          <button type="button" className="option" onClick={mute}>
            <MicOff /> Mute for an hour
          </button>
          <button type="button" className="option" onClick={unmute}>
            <Mic /> End the mute
          </button>
          <button type="button" className="option" onClick={remove}>
            <UserMinus /> Remove
          </button>
        </>
      )}
    </details>
  );
}
