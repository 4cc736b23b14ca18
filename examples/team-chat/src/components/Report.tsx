import type { Message } from "wukong-im-client";
import { useClient } from "../client";
import { nameOf, summarize } from "../format";
import { BlockButton } from "./BlockButton";
import { FieldForm } from "./FieldForm";
import { Panel } from "./Panel";
import { showNotice } from "./Toast";

/** A report goes to the page "Moderation" of Wukong's console. */
export function Report({ message, onClose }: { message: Message; onClose: () => void }) {
  const client = useClient();
  const chat = client.chat(message.channelId, message.channelType);
  const author = nameOf(client.profile(message.fromUid));
  // The message may have been edited or deleted meanwhile.
  const current = chat.messages.find((each) => each.key === message.key) ?? message;

  async function report(why: string) {
    await chat.report(message, why);
    showNotice("Thank you. The operators will look at this message.");
    onClose();
  }

  return (
    <Panel title="Report a message" onClose={onClose}>
      <p className="hit">
        <b>{author}</b>
        <span>{summarize(current)}</span>
      </p>
      <FieldForm label="What is wrong?" action="Report" onSubmit={report} />
      <p className="summary">
        The operators get the message and your reason. {author} doesn’t learn of that.
        {chat.rules.reports === "moderators" && " The channel’s moderators see neither your name nor your reason."}
      </p>
      <BlockButton uid={message.fromUid} />
    </Panel>
  );
}
