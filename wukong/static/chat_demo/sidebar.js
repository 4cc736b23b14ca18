// The button above the list of chats, and the forms for new chats that it shows instead of the list.
import { Form, IconButton, NameField, onEscape } from "./controls.js";
import { t } from "./i18n.js";
import { toGroupId, toUid } from "./names.js";
import { html, useState } from "./view.js";

function NewChat({ user, onDone }) {
  const openChat = ({ name }) => {
    user.open(user.client.chat(toUid(name)));
    onDone();
  };
  const createGroup = async ({ name, members }) => {
    await user.createGroup(toGroupId(name), (members.match(/[^\s,，、]+/g) ?? []).map(toUid));
    onDone();
  };
  return html`<div class="new-chat">
    <${Form} kind="person" user=${user} onSubmit=${openChat}>
      <${NameField} label=${t("Chat with")} />
      <button>${t("Open chat")}</button>
    <//>
    <${Form} kind="group" user=${user} onSubmit=${createGroup}>
      <${NameField} label=${t("Group name")} isGroup />
      <label>${t("Members")}<input name="members" maxlength="400" autocomplete="off" placeholder="Bob, Carol" /></label>
      <button>${t("Create group")}</button>
    <//>
  </div>`;
}

function SearchOff() {
  return html`<small slot="list-header" class="search-off">
    ${t("Search is off on this server. To enable it, add this setting and restart:")} <code>wukong.searchOn: true</code>
  </small>`;
}

export function Sidebar({ user }) {
  const [isCreating, setCreating] = useState(false);
  const { client } = user;
  const toggle = () => {
    setCreating(!isCreating);
    user.focusSelector = isCreating ? ".list-actions button" : ".new-chat input";
  };
  return html`
    ${client.supports("history") && !client.supports("search") && html`<${SearchOff} />`}
    <div slot="list-actions" class="list-actions">
      <${IconButton} icon=${isCreating ? "close" : "add"} label=${t("New chat or group")} aria-expanded=${isCreating}
        onClick=${toggle} />
    </div>
    ${
      isCreating &&
      html`<div slot="list" class="list" onKeyDown=${onEscape(toggle)}>
        <${NewChat} user=${user} onDone=${() => setCreating(false)} />
      </div>`
    }`;
}
