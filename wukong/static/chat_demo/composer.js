// The field for a new message, a reply or an edit.
import { toContent, toPlainText } from "./content.js";
import { Icon, IconButton, isForInputMethod, onEscape } from "./controls.js";
import { t } from "./i18n.js";
import { displayName } from "./names.js";
import { redraw } from "./redraw.js";
import { html } from "./view.js";

function send(user, chat, text) {
  // A message that fails stays in the chat with its error.
  chat.send(toContent(text), { replyTo: user.replyTo ?? undefined });
  user.drafts.delete(chat);
  user.target = null;
  user.compose();
}

/** The field keeps its text until the edit is stored. */
async function saveEdit(user, chat, text) {
  const { editing } = user;
  const { message } = editing;
  if (editing.isSaving) {
    return;
  }
  // An earlier attempt may have been stored without an answer, so only the first one can be skipped.
  if (editing.wasSent || text !== message.text) {
    Object.assign(editing, { isSaving: true, wasSent: true });
    try {
      await chat.edit(message, { ...toContent(text), reply: message.content.reply });
    } catch (error) {
      if (error.status === 409) {
        // The user now sees the other text, so saving again is a new decision.
        editing.message = chat.messages.find((each) => each.key === message.key) ?? message;
      }
      throw error;
    } finally {
      editing.isSaving = false;
    }
  }
  if (user.editing === editing) {
    user.compose();
  }
}

/** Names the message that the user answers or edits. */
function Subject({ user }) {
  const { editing, replyTo } = user;
  const title = editing ? t("Edit your message") : t("Reply to {name}", { name: displayName(replyTo.fromUid) });
  return html`<div class="subject">
    <${Icon} name=${editing ? "edit" : "reply"} />
    <p class="title">
      <strong class="clipped">${title}</strong>
      <span class="clipped muted">${toPlainText(editing?.message ?? replyTo)}</span>
    </p>
    <${IconButton} icon="close" label=${t("Cancel")} onClick=${() => user.compose()} />
  </div>`;
}

export function Composer({ user, chat }) {
  const { editing } = user;
  const text = editing?.text ?? user.drafts.get(chat) ?? "";
  const submit = (event) => {
    event.preventDefault();
    if (text.trim()) {
      user.attempt(() => (editing ? saveEdit : send)(user, chat, text.trim()));
    }
  };
  const onInput = ({ target: { value } }) => {
    if (editing) {
      editing.text = value;
    } else {
      user.drafts.set(chat, value);
      chat.sendTyping();
    }
    redraw();
  };
  const onKeyDown = (event) => {
    if (isForInputMethod(event)) {
      return;
    }
    const edited = event.key === "ArrowUp" && !text && chat.messages.findLast((each) => user.canEdit(each));
    if (event.key === "Enter" && !event.shiftKey) {
      submit(event);
    } else if (edited) {
      event.preventDefault();
      user.compose({ edited });
    }
  };
  if (!chat.mayPost) {
    return html`<p class="composer muted">${chat.mutedUntil ? t("You are muted.") : t("You cannot write in this chat.")}</p>`;
  }
  return html`<form class="composer" onSubmit=${submit} onKeyDown=${onEscape(() => user.compose())}>
    ${(editing || user.replyTo) && html`<${Subject} user=${user} />`}
    <textarea rows="1" maxlength="2000" dir="auto" enterkeyhint="send" value=${text} placeholder=${t("Write a message")}
      aria-label=${editing ? t("Edit your message") : t("Message")} onInput=${onInput} onKeyDown=${onKeyDown} />
    <${IconButton} type="submit" kind="primary" icon=${editing ? "sent" : "send"} label=${editing ? t("Save") : t("Send")} />
  </form>`;
}
