/** An app for what version 0.11 of the package has added or changed. It is only compiled, and never changes. */
import { WukongClient } from "wukong-im-client";
import { type Problem, type Sentence, WukongApi } from "wukong-im-client/backend";

declare function show<Value>(value: Value): void;

const client = new WukongClient({ backend: "/chat" });
client.on("state", async ({ state }) => show<string>(state));

// -- backend --

const api = new WukongApi({ timeoutMs: Infinity });
await api.messageSendbatch({ from_uid: "ann", subscribers: ["ben"], payload: "noon?", client_msg_no: "reminder-1" });

declare const problem: Problem;
declare const sentence: Sentence;
show<number | undefined>(problem.values?.count);
show<string | undefined>(sentence.values?.uid);
