import { useState } from "react";
import type { Message, SearchPage } from "wukong-im-client";
import { useClient } from "../client";
import { formatDay, nameOf, summarize, titleOf } from "../format";
import { FieldForm } from "./FieldForm";
import { Panel } from "./Panel";
import { showError } from "./Toast";

interface Results extends SearchPage {
  text: string;
}

export function Search({ onOpen, onClose }: { onOpen: (hit: Message) => void; onClose: () => void }) {
  const client = useClient();
  const [results, setResults] = useState<Results>();

  async function search(text: string) {
    setResults({ text, ...(await client.search(text)) });
  }

  async function loadMore(shown: Results) {
    const { messages, next } = await client.search(shown.text, { cursor: shown.next });
    // The user may have started another search meanwhile.
    setResults((now) => (now === shown ? { ...shown, messages: [...shown.messages, ...messages], next } : now));
  }

  return (
    <Panel title="Search" onClose={onClose}>
      <FieldForm label="Words to find" action="Find" keepsText onSubmit={search} />
      <p className="summary" aria-live="polite">
        {results && `${results.messages.length > 0 ? "Messages" : "No messages"} with “${results.text}”`}
      </p>
      <ul>
        {results?.messages.map((hit) => (
          <li key={hit.messageId}>
            <button type="button" className="hit" onClick={() => onOpen(hit)}>
              <small className="name">
                <b>{nameOf(client.profile(hit.fromUid))}</b> · {titleOf(client.chat(hit.channelId, hit.channelType))} ·{" "}
                {formatDay(hit.timestamp)}
              </small>
              <span>{summarize(hit)}</span>
            </button>
          </li>
        ))}
      </ul>
      {results?.next && (
        <button type="button" className="more" onClick={() => loadMore(results).catch(showError)}>
          Show more
        </button>
      )}
    </Panel>
  );
}
