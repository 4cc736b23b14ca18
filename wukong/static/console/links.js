// Links to the pages of users and channels.
import { html } from "./view.js";
import { pageUrl, viewer } from "./api.js";
import { NOTHING } from "./format.js";
import { t } from "./i18n.js";
import { channelName, threadOf } from "./threads.js";

const IdLink = ({ id, name = id, href }) => (viewer.isModerator ? html`<span class="id" title=${id}>${name}</span>` : html`<a class="id" title=${id} href=${href}>${name}</a>`);
/** seq: the reply at which a thread's page opens. */
export const ChannelLink = ({ id, type, seq }) => html`<${IdLink} id=${id} name=${channelName(id, type)} href=${pageUrl("channels", { id, type, seq: threadOf(id, type) && seq })} />`;
export const UserLink = ({ uid }) => (uid ? html`<${IdLink} id=${uid} href=${pageUrl("users", { uid })} />` : NOTHING);

// If there are more users, the server returns one more than this.
const LISTED = 100;

export const UserNames = ({ uids }) =>
  html`<div class="names">${uids.slice(0, LISTED).map((uid) => html`<${UserLink} uid=${uid} />`)}${uids.length > LISTED && t("Not all results are shown.")}</div>`;
