/** An app for what version 0.10 of the package has added or changed. It is only compiled, and never changes. */
import { BackendError, type SearchPage, WukongClient } from "wukong-im-client";
import { ApiError, type RejectedProcess, WukongApi } from "wukong-im-client/backend";
import { WukongInboxElement } from "wukong-im-client/elements";

declare function show<Value>(value: Value): void;

const client = new WukongClient({ backend: "/chat" });
const page: SearchPage = await client.search("noon");
show<boolean | undefined>(page.incomplete);

// -- elements --

const inbox = new WukongInboxElement();
inbox.texts = {
  fileOffline: "Offline",
  searchIncomplete: "Older messages are missing",
  "error.may_have_position": "This photo may have a location",
  "error.shrink_failed": "This photo was not resized",
};

// -- backend --

const api = new WukongApi();
await api.fileReplaceSecret();
show<RejectedProcess[] | undefined>((await api.getClusterStatus()).rejected);
try {
  show<boolean | undefined>((await api.getMessageSearch({ text: "noon" })).incomplete);
} catch (error) {
  if (error instanceof ApiError || error instanceof BackendError) {
    show<boolean | undefined>(error.incomplete);
  }
}
