import { Check, Paperclip, SendHorizontal, X } from "lucide-react";
import { type KeyboardEvent, useEffect, useRef, useState } from "react";
import { BackendError, type Chat, type Message } from "wukong-im-client";
import { useClient } from "../client";
import { nameOf, summarize, titleOf } from "../format";
import { isComposing } from "../keys";
import { toContent } from "../text";
import { IconButton } from "./IconButton";
import { showError } from "./Toast";

/** The message that the user answers or edits. */
export interface Intent {
  kind: "reply" | "edit";
  message: Message;
}

interface Props {
  chat: Chat;
  /** Replaces the field. The component stays, so an unfinished edit outlasts a mute. */
  readOnlyText: string | undefined;
  intent: Intent | undefined;
  onIntent: (intent: Intent | undefined) => void;
}

/** Unfinished texts stay while the user looks at other chats. */
const drafts = new WeakMap<Chat, string>();

export function Composer({ chat, readOnlyText, intent, onIntent }: Props) {
  const client = useClient();
  const field = useRef<HTMLTextAreaElement>(null);
  const picker = useRef<HTMLInputElement>(null);
  const [draft, setDraft] = useState(drafts.get(chat) ?? "");
  const [correction, setCorrection] = useState<{ key: string; text: string }>();

  const edited = intent?.kind === "edit" ? intent.message : undefined;
  // The message may have been edited or deleted meanwhile.
  const subject = intent && (chat.messages.find((each) => each.key === intent.message.key) ?? intent.message);
  const replyTo = intent?.kind === "reply" ? subject : undefined;
  const text = edited ? (correction?.key === edited.key ? correction.text : edited.text) : draft;
  const typists = chat.typing.map((uid) => nameOf(client.profile(uid)));

  useEffect(() => {
    drafts.set(chat, draft);
  }, [chat, draft]);

  useEffect(() => {
    // On a phone, the focus would open the keyboard over a chat that the user wants to read.
    if (intent || matchMedia("(pointer: fine)").matches) {
      field.current?.focus();
    }
  }, [intent]);

  useEffect(() => {
    if (subject?.isRemoved) {
      onIntent(undefined);
    }
  }, [subject, onIntent]);

  function onChange(text: string) {
    if (edited) {
      setCorrection({ key: edited.key, text });
    } else {
      setDraft(text);
      chat.sendTyping();
    }
  }

  function endIntent() {
    onIntent(undefined);
    setCorrection(undefined);
  }

  /** The edit shows at once and waits in the client's outbox. If it fails, the user gets their text back. */
  function saveEdit(message: Message) {
    // The type stays, or a new caption would turn a picture into a text.
    const content = { ...message.content, ...toContent(text.trim()), type: message.content.type ?? 1 };
    chat.edit(message, content).catch((error) => {
      const isConflict = error instanceof BackendError && error.code === "version_conflict";
      showError(isConflict ? new Error("This message was edited elsewhere. Save again to replace that.") : error);
      setCorrection({ key: message.key, text });
      onIntent({ kind: "edit", message: chat.messages.find((each) => each.key === message.key) ?? message });
    });
  }

  function submit() {
    if (!text.trim()) {
      return;
    }
    if (edited) {
      saveEdit(edited);
    } else {
      // With the option `keepFailed`, the message itself shows a failure.
      chat.send(toContent(text.trim()), { replyTo });
      setDraft("");
    }
    endIntent();
  }

  function sendFiles(files: FileList | null) {
    for (const file of files ?? []) {
      chat.sendFile(file, { replyTo, media: "small" });
      endIntent();
    }
  }

  function onKeyDown(event: KeyboardEvent) {
    if (isComposing(event)) {
      return;
    }
    if (event.key === "Enter" && !event.shiftKey) {
      event.preventDefault();
      submit();
    } else if (event.key === "Escape") {
      endIntent();
    }
  }

  if (readOnlyText) {
    return <p className="read-only">{readOnlyText}</p>;
  }
  return (
    <div className="composer">
      {intent && (
        <div className="intent">
          <b>{edited ? "Editing" : `Replying to ${nameOf(client.profile(intent.message.fromUid))}`}</b>
          <span className="name">{summarize(replyTo ?? intent.message)}</span>
          <IconButton icon={X} label="Cancel" onClick={endIntent} />
        </div>
      )}
      <div className="field">
        <textarea
          ref={field}
          rows={1}
          aria-label="Message"
          placeholder={`Message ${titleOf(chat)}`}
          value={text}
          onChange={(event) => onChange(event.target.value)}
          onKeyDown={onKeyDown}
          onPaste={(event) => !edited && sendFiles(event.clipboardData.files)}
        />
        {!edited && <IconButton icon={Paperclip} label="Attach files" onClick={() => picker.current?.click()} />}
        <input
          ref={picker}
          type="file"
          multiple
          hidden
          onChange={({ target }) => {
            sendFiles(target.files);
            target.value = ""; // or choosing the same file again would be no change
          }}
        />
        <IconButton
          icon={edited ? Check : SendHorizontal}
          label={edited ? "Save" : "Send"}
          className="primary"
          onClick={submit}
        />
      </div>
      <small className="name">
        {typists.length > 0 && `${typists.join(", ")} ${typists.length > 1 ? "are" : "is"} typing…`}
      </small>
    </div>
  );
}
