/** An app for what version 0.13 of the package has added or changed. It is only compiled, and never changes. */
import { WukongApi } from "wukong-im-client/backend";

// This version added no types. It rejects an empty filter, so the filter must stay optional.
const api = new WukongApi();
await api.erase({ uid: "ann" });
await api.erase({ uid: "ann", channel_id: "lunch", channel_type: 2 });
