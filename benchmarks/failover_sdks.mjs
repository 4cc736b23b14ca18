/** The JavaScript backend of failover_sdks.py. Adds a member for each line of input, and prints the outcome. */
import { createInterface } from "node:readline";
import { WukongApi } from "../sdk/js/backend.js";

const api = new WukongApi({ url: process.argv[2], token: process.argv[3] });
for await (const uid of createInterface({ input: process.stdin })) {
  api.channelSubscriberAdd({ channel_id: `of-${uid}`, channel_type: 2, subscribers: [uid] }).then(
    () => console.log(uid, "ok"),
    () => console.log(uid, "failed"),
  );
}
