// The list of chats, with the search field and the forms for new chats.
import { formatMoment, toPlainText } from "./content.js";
import { Avatar, Form, Icon, IconButton, NameField, onEscape } from "./controls.js";
import { t } from "./i18n.js";
import { chatTitle, displayName, toGroupId, toUid } from "./names.js";
import { SearchResults } from "./search.js";
import { html, useState } from "./view.js";
import { GROUP } from "./wukong-client.js";

function describeLastMessage(user, { lastMessage: message, type, typing }) {
  if (typing.length > 0) {
    return t("Typing…");
  }
  if (!message) {
    return t("No messages yet");
  }
  const text = toPlainText(message);
  if (message.fromUid === user.uid) {
    return t("You: {text}", { text });
  }
  return type === GROUP ? t("{name}: {text}", { name: displayName(message.fromUid), text }) : text;
}

function Badge({ label, isMuted, children }) {
  return html`<span class="badge ${isMuted ? "off" : ""}" title=${label}>
    <span aria-hidden="true">${children}</span><span class="hidden">${label}</span>
  </span>`;
}

function ChatRow({ user, chat }) {
  const { unread, isMuted } = chat;
  return html`<li><button class="row" aria-current=${chat === user.chat} onClick=${() => user.open(chat)}>
    <${Avatar} id=${chat.id} isGroup=${chat.type === GROUP} />
    <span class="line">
      <strong class="clipped">${chatTitle(chat)}</strong>
      ${isMuted && html`<${Icon} name="muted" label=${t("Muted")} />`}
      ${chat.isPinned && html`<${Icon} name="pin" label=${t("Pinned")} />`}
      <small>${formatMoment(chat.timestamp)}</small>
    </span>
    <span class="line">
      <span class="clipped muted">${describeLastMessage(user, chat)}</span>
      ${chat.isMentioned && html`<${Badge} label=${t("Mentions you")}>@<//>`}
      ${unread > 0 && html`<${Badge} label=${t("{count} unread", { count: unread })} isMuted=${isMuted}>${unread}<//>`}
      ${unread === 0 && chat.isMarkedUnread && html`<${Badge} label=${t("Marked as unread")} />`}
    </span>
  </button></li>`;
}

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

export function Sidebar({ user }) {
  const [query, setQuery] = useState("");
  const [isCreating, setCreating] = useState(false);
  const showList = () => {
    setQuery("");
    setCreating(false);
  };
  const cancel = () => {
    showList();
    user.focusSelector = ".search input";
  };
  const search = (event) => {
    setQuery(event.target.value);
    setCreating(false);
  };
  const create = () => {
    setCreating(true);
    user.focusSelector = ".new-chat input";
  };
  const loadMore = () => user.attempt(() => user.client.loadMoreChats());
  const drawBody = () => {
    if (isCreating) {
      return html`<${NewChat} user=${user} onDone=${showList} />`;
    }
    if (query.trim()) {
      return html`<${SearchResults} user=${user} query=${query.trim()} />`;
    }
    if (user.client.isLoaded && user.client.chats.length === 0) {
      return html`<p class="hint">${t("No chats yet")}</p>`;
    }
    return html`<ul class="chats">
      ${user.client.chats.map((chat) => html`<${ChatRow} key=${`${chat.type}:${chat.id}`} user=${user} chat=${chat} />`)}
      ${user.client.hasMoreChats && html`<li class="hint"><button onClick=${loadMore}>${t("More chats")}</button></li>`}
    </ul>`;
  };
  const label = t("Chats of {name}", { name: displayName(user.uid) });
  return html`<nav class="sidebar" aria-label=${label} onKeyDown=${onEscape(cancel)}>
    <div class="bar">
      <label class="search">
        <${Icon} name="search" />
        <input type="search" maxlength="100" autocomplete="off" aria-label=${t("Search messages")}
          placeholder=${t("Search")} value=${query} onInput=${search} />
      </label>
      <${IconButton} icon=${isCreating ? "close" : "add"} label=${t("New chat or group")} aria-expanded=${isCreating}
        onClick=${isCreating ? showList : create} />
    </div>
    ${drawBody()}
  </nav>`;
}
