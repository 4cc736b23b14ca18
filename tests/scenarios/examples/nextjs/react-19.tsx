/** React 19 also sets properties and listeners. */
import type { WukongClient } from "wukong-im-client";
import "./tags";

declare const client: WukongClient | undefined;

export const right = (
  <wukong-inbox
    className="wide"
    client={client}
    channelType={2}
    texts={{ noMessages: "Ask us!" }}
    reactions={["✅"]}
    allowUrl={(url) => url.origin === "https://files.example.com"}
    allowAction={({ name }) => name !== "block"}
    renderMessage={(message) => message.text}
    onchatchange={(event) => event.detail.chat?.markRead()}
    onmessagemenu={({ detail }) => detail.items.push({ label: detail.message.text, run() {} })}
  />
);

export const wrong = [
  // @ts-expect-error: it takes a client
  <wukong-chat client="alice" />,
  // @ts-expect-error: there is no such text
  <wukong-chat texts={{ noMessage: "" }} />,
  // @ts-expect-error: it returns a DOM node, and no element of React
  <wukong-chat renderMessage={() => <b />} />,
  // @ts-expect-error: React would listen to "ChatChange"
  <wukong-chat onChatChange={() => {}} />,
  // @ts-expect-error: that is a field of the other event
  <wukong-chat onchatchange={(event) => event.detail.message} />,
];
