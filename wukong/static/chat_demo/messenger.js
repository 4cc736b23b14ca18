// A user's chats in <wukong-inbox>. The demo fills its slots with what needs a back end, and with links to the console.
import "./elements.js";
import { Form, NameField } from "./controls.js";
import { t } from "./i18n.js";
import { toUid } from "./names.js";
import { redraw } from "./redraw.js";
import { Sidebar } from "./sidebar.js";
import { html, useEffect } from "./view.js";

function connectInbox(user) {
  const inbox = user.inbox.current;
  inbox.client = user.client;
  inbox.addEventListener("chatchange", redraw);
  inbox.addEventListener("messagemenu", ({ detail: { message, items } }) => {
    const url = user.session.explainUrl(user.client.chat(message.channelId, message.channelType), message);
    if (url) {
      items.push({ label: t("Why did they get it?"), run: () => open(url, "_blank", "noopener") });
    }
  });
}

function ExplainLink({ user, chat }) {
  const message = !chat.hasNewer && chat.messages.findLast((each) => each.fromUid === user.uid && each.messageSeq);
  const url = message && user.session.explainUrl(chat, message);
  const text = t("Who got your last message, and why?");
  return url ? html`<p slot="footer" class="why"><a href=${url} target="_blank">${text}</a></p>` : null;
}

function AddMember({ user, chat }) {
  return html`<div slot="members">
    <${Form} kind="add" user=${user} onSubmit=${({ name }) => user.addMember(chat, toUid(name))}>
      <${NameField} label=${t("Add a member")} />
      <button class="primary">${t("Add")}</button>
      <small>${t("They receive the very next message.")}</small>
    <//>
  </div>`;
}

export function Messenger({ user }) {
  const { chat } = user;
  useEffect(() => connectInbox(user), []);
  return html`<wukong-inbox ref=${user.inbox} class=${chat ? "has-chat" : ""} features="search members online voice" markdown="bots">
    <${Sidebar} user=${user} />
    ${chat && html`<${ExplainLink} user=${user} chat=${chat} />`}
    ${chat && html`<${AddMember} key=${chat.id} user=${user} chat=${chat} />`}
  </wukong-inbox>`;
}
