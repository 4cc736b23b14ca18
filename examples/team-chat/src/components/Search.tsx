import { useState } from "react";
import { BackendError, type Message, type SearchPage } from "wukong-im-client";
import { useClient } from "../client";
import { formatDay, nameOf, summarize, titleOf } from "../format";
import { FieldForm } from "./FieldForm";
import { Panel } from "./Panel";
import { showError } from "./Toast";

interface Results extends SearchPage {
  text: string;
}

function describe({ messages, next, incomplete, text }: Results): string {
  if (incomplete) {
    return "Older messages aren't searchable yet. Try again later.";
  }
  return `${messages.length > 0 || next ? "Messages" : "No messages"} with “${text}”`;
}

export function Search({ onOpen, onClose }: { onOpen: (hit: Message) => void; onClose: () => void }) {
  const client = useClient();
  const [results, setResults] = useState<Results>();

  async function readPage(text: string, cursor = ""): Promise<SearchPage> {
    try {
      return await client.search(text, { cursor });
    } catch (error) {
      // While the server builds its index, a page without hits is an error.
      if (error instanceof BackendError && error.incomplete) {
        return { messages: [], next: cursor, incomplete: true };
      }
      throw error;
    }
  }

  async function search(text: string) {
    setResults({ text, ...(await readPage(text)) });
  }

  async function loadMore(shown: Results) {
    const page = await readPage(shown.text, shown.next);
    const messages = [...shown.messages, ...page.messages];
    // The user may have started another search meanwhile.
    setResults((now) => (now === shown ? { ...page, text: shown.text, messages } : now));
  }

  return (
    <Panel title="Search" onClose={onClose}>
      <FieldForm label="Words to find" action="Find" keepsText onSubmit={search} />
      <p className="summary" aria-live="polite">
        {results && describe(results)}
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
