import { html, useState } from "../view.js";
import { get } from "../api.js";
import { age, clock, number, typeName } from "../format.js";
import { isolateDirection, t } from "../i18n.js";
import { Badge, Card, Empty, Loaded, MoreRows, Notice, Table, useData } from "../ui.js";

const CHANGE_NAMES = {
  "/channel": "Channel created or changed",
  "/channel/info": "Channel changed",
  "/channel/delete": "Channel disbanded",
  "/channel/subscriber_add": "Members added",
  "/channel/subscriber_remove": "Members removed",
  "/channel/subscriber_remove_all": "All members removed",
  "/channel/blacklist": "Denylist changed",
  "/channel/whitelist": "Allowlist changed",
  "/tmpchannel/subscriber_set": "Temporary channel members set",
  "/user/systemuids": "System accounts changed",
  "/user/device_quit": "Devices logged out",
  "/user/revoke_tokens": "Tokens revoked",
  "/user/ban": "User banned",
  "/user/unban": "Ban lifted",
  "/user/mute": "User muted",
  "/user/unmute": "Mute lifted",
  "/user/send_ban": "Send ban changed",
  "/channel/send_ban": "Send ban changed",
  "/message/erase": "Message deleted",
  "/message/report": "Message reported",
  "/message/report/close": "Reports dismissed",
  "/web/message/pin": "Message pinned",
  "/web/message/unpin": "Message unpinned",
  "/web/message/unreact": "Reaction removed",
  "/bot": "Bot created or changed",
  "/bot/remove": "Bot removed",
  "/plugin/bind": "Bot created or changed",
  "/user/update_plugin_no": "Bot created or changed",
  "/plugin/unbind": "Bot removed",
  "/plugin/uninstall": "Plugin uninstalled",
  "/pluginconfig": "Plugin configured",
  "/conn/kick": "Client disconnected",
  "/conn/remove": "Client disconnected",
  "/retention/set": "Retention changed",
  "/retention/clear": "Retention limits removed",
  "/retention/default/set": "Retention changed",
  "/retention/default/clear": "Retention limits removed",
  "/retention/run": "Old messages deleted",
  "/retention/confirm_clock": "Clock confirmed",
  "/erase": "User's messages erased",
  "/purge": "Erased content purged",
  "/file/delete": "File deleted",
  "/file/restore": "Files restored",
  "/file/access": "File access changed",
  "/file/replace_secret": "Download key secret replaced",
  "/file/adopt": "File store adopted",
  "/file/check": "File store checked",
  "/user/erase": "User erased and forgotten",
  "/user/forget": "User forgotten",
  "/channel/slow_mode": "Slow mode changed",
  "/webhook/refused/repeat": "Webhook events sent again",
  "/webhook/refused/drop": "Webhook events dropped",
  "/backlog/discard": "Backlog discarded",
  "/cluster/member/add": "Node added",
  "/cluster/member/remove": "Node removed",
  "/cluster/member/replace": "Node replaced",
  "/cluster/transfer": "Leader changed",
  "/cluster/upgrade": "Upgrade completed",
  "/cluster/settings/adopt": "Cluster settings replaced",
  "/backup/begin": "Backup started",
  "/backup/end": "Backup ended",
  "/restore/messages": "Messages restored",
  "/restore/undelete": "Messages restored",
  "/import": "Imported from WuKongIM",
  "/manager/notice": "Notice sent",
  "/manager/link": "Console link created",
};
/** Name of a change. Routes that change the same thing share one. */
const changeName = (path) => t(CHANGE_NAMES[path] ?? CHANGE_NAMES[/^\/(import|pluginconfig|\w+\/(blacklist|whitelist|systemuids))/.exec(path)?.[0]] ?? path);

/** Name of an operator, or how they logged in if they used a secret. */
export const operatorName = (name) => t({ link: "login link", "operator.token": "command on the node's machine" }[name] ?? name);

/** Format the recorded fields of a request. Ids are shown without their field's name. */
const describeFields = ({ of, who }) => Object.entries(of).filter(([name, value]) => value !== "" && !(name === "by" && value === who) && !(name === "seconds" && !value) && (name !== "device_flag" || value >= 0)).map(([name, value]) => {
  const text = (Array.isArray(value) ? value : [value]).map(isolateDirection).join(", ");
  if (name === "seconds") return age(value);
  if (name === "message_seq") return `seq ${value}`;
  return name === "channel_type" ? typeName(value) : /^(channel_id|uid|uids|subscribers)$/.test(name) ? text : `${name} ${text}`;
}).join(" · ");

const OUTCOME = { done: "good", unfinished: "warn", refused: "warn", failed: "bad" };

export function Changes() {
  const [limit, setLimit] = useState(50);
  const data = useData(() => get("/manager/changes", { limit }), [limit]);
  return html`<${Card} title=${t("Changes by operators, newest first")} flush extra=${html`<button onClick=${data.reload}>${t("Refresh")}</button>`}>
    <${Loaded} data=${data}>
      ${({ changes, silent }) => html`
        ${silent.length > 0 && html`<${Notice} tone="warn">${t("Node {n} is not responding, so its changes are missing.", { n: silent.join(", ") })}<//>`}
        <${Table}
          label=${t("Changes")}
          rows=${changes}
          empty=${t("No changes yet.")}
          columns=${[
            { label: t("Time"), kind: "time", cell: (row) => clock(row.until_ms) },
            { label: t("Who"), cell: (row) => html`<b>${operatorName(row.who)}</b><div class="muted">${row.address}</div>` },
            { label: t("Action"), kind: "wide", cell: (row) => html`${changeName(row.what)}${row.count > 1 ? ` × ${number(row.count)}` : ""}
              <div class="muted">${describeFields(row)}</div>` },
            { label: t("Node"), kind: "num", cell: (row) => row.node },
            { label: t("Outcome"), cell: (row) => html`<${Badge} tone=${OUTCOME[row.outcome]}>${t(row.outcome)}<//>` },
          ]}
        />
        ${changes.length === limit && html`<${MoreRows} limit=${limit} setLimit=${setLimit} />`}
        <${Empty}>${t("Each node keeps the last 1,000 changes. Requests that backends make with the manager token are not recorded.")}<//>`}
    <//>
  <//>`;
}
