import { Check, Mic, MicOff, Trash2 } from "lucide-react";
import { type ReactNode, useCallback, useState } from "react";
import type { Chat, Message } from "wukong-im-client";
import { useClient } from "../client";
import { formatUntil, nameOf, summarize } from "../format";
import { usePolled } from "../usePolled";
import { Avatar } from "./Avatar";
import { MUTE_S } from "./Members";
import { Panel } from "./Panel";
import { showError } from "./Toast";

interface Props {
  chat: Chat;
  onOpen: (message: Message) => void;
}

/** A moderator's lists of the reported messages and the muted members of a channel. */
export function Moderation({ chat, onOpen, onClose }: Props & { onClose: () => void }) {
  const client = useClient();
  const pages = usePages(useCallback((cursor: string) => chat.mutedMembers(cursor), [chat]));
  const mutes = pages.value?.mutes ?? [];
  const mute = (uid: string) => chat.muteMember(uid, MUTE_S).then(pages.reload, showError);
  const unmute = (uid: string) => chat.unmuteMember(uid).then(pages.reload, showError);

  return (
    <Panel title="Moderation" onClose={onClose}>
      {chat.rules.reports === "moderators" && (
        <Reports chat={chat} mutedUids={mutes.map((each) => each.uid)} onOpen={onOpen} onMute={mute} />
      )}
      <PagedList title="Muted members" pages={pages}>
        {mutes.map(({ uid, until, isByOperator }) => (
          <li key={uid} className="muted-member">
            <Avatar uid={uid} />
            <p>
              <span className="name">{nameOf(client.profile(uid))}</span>
              <small>{formatUntil(until)}</small>
            </p>
            {isByOperator ? (
              <span className="tag">By an operator</span>
            ) : (
              <button type="button" className="option" onClick={() => unmute(uid)}>
                <Mic /> End the mute
              </button>
            )}
          </li>
        ))}
      </PagedList>
    </Panel>
  );
}

function Reports({ chat, mutedUids, onOpen, onMute }: Props & { mutedUids: string[]; onMute: (uid: string) => void }) {
  const client = useClient();
  const pages = usePages(useCallback((cursor: string) => chat.reportedMessages(cursor), [chat]));
  const dismiss = (message: Message) => chat.dismissReports(message).then(pages.reload, showError);
  const recall = (message: Message) =>
    confirm("Delete this message for everyone?") && chat.recall(message).then(pages.reload, showError);

  return (
    <PagedList title="Reported messages" pages={pages}>
      {(pages.value?.reports ?? []).map(({ message, count }) => (
        <li key={message.key} className="reported">
          <button type="button" className="hit" onClick={() => onOpen(message)}>
            <b className="name">{nameOf(client.profile(message.fromUid))}</b>
            <small className="tag bad">{count === 1 ? "1 report" : `${count} reports`}</small>
            {message.isRemoved ? (
              <span className="removed">This message was deleted</span>
            ) : (
              <span>{summarize(message)}</span>
            )}
          </button>
          <button type="button" disabled={!chat.mayRecall(message)} className="option" onClick={() => recall(message)}>
            <Trash2 /> Delete
          </button>
          <button
            type="button"
            disabled={mutedUids.includes(message.fromUid)}
            className="option"
            title="Mute for an hour"
            onClick={() => onMute(message.fromUid)}
          >
            <MicOff /> Mute
          </button>
          <button type="button" className="option" onClick={() => dismiss(message)}>
            <Check /> Dismiss
          </button>
        </li>
      ))}
    </PagedList>
  );
}

/** Keeps one page of a list current, so a long list costs no more calls than a short one. */
function usePages<Page extends { next: string }>(load: (cursor: string) => Promise<Page>) {
  const [cursor, setCursor] = useState("");
  return { ...usePolled(useCallback(() => load(cursor), [load, cursor])), cursor, setCursor };
}

interface ListProps {
  title: string;
  pages: ReturnType<typeof usePages>;
  children: ReactNode[];
}

function PagedList({ title, pages: { value, error, cursor, setCursor }, children }: ListProps) {
  const emptyText = cursor ? "No more." : "None at present.";
  return (
    <section aria-label={title}>
      <h3>{title}</h3>
      {error && <p className="summary">The list could not be read: {error.message}</p>}
      {!error && children.length === 0 && <p className="summary">{value ? emptyText : "Loading…"}</p>}
      <ul>{children}</ul>
      {value?.next && (
        <button type="button" className="more" onClick={() => setCursor(value.next)}>
          Next page
        </button>
      )}
      {cursor && (
        <button type="button" className="more" onClick={() => setCursor("")}>
          First page
        </button>
      )}
    </section>
  );
}
