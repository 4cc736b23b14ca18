/** The script of a page with <wukong-inbox>. It sets the properties before the element is registered. */
import { createIndexedDbStorage } from "/sdk/indexeddb.js";
import { WukongClient } from "/sdk/wukong-client.js";

const query = Object.fromEntries(new URLSearchParams(location.search));

/** The user "ann-7" is called Ann. */
const toProfile = (id) => [id, { name: id[0].toUpperCase() + id.slice(1).replace(/-\d+$/, "") }];

window.createClient = (uid, options) =>
  new WukongClient({
    url: query.url,
    uid,
    token: async () => (await fetch(`/token/${uid}`)).text(),
    profiles: (ids) => Object.fromEntries(ids.map(toProfile)),
    ...options,
  });
window.client = window.createClient(query.uid, {
  keepFailed: true,
  storage: createIndexedDbStorage(),
  ...(!query.files && { upload: ({ name }) => ({ uploadUrl: `/files/${name}`, url: `/files/${name}` }) }),
});
window.inbox = Object.assign(document.querySelector("wukong-inbox"), {
  client: window.client,
  channel: query.group,
  channelType: 2,
  allowUrl: (url) => url.href.startsWith(`${location.origin}/files/`),
});
window.client.start();
await import("/sdk/elements.js");
