/** An app for what version 0.12 of the package has added or changed. It is only compiled, and never changes. */
import { type HistoryItem, WukongApi } from "wukong-im-client/backend";

const api = new WukongApi();
const missed = { channel_id: "lunch", channel_type: 2, pull_mode: 1, limit: 100 };
await api.channelMessagesync({ ...missed, login_uid: "ann", as_member: 1 });

export const item: HistoryItem = { ...missed, as_member: 1 };
