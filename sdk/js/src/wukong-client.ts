/** Chat client of Wukong for browsers and Node. The README of the package wukong-im-client describes it. */
export type { ChatSwitches } from "./client/answers.js";
export type { Backend } from "./client/calls.js";
export { GROUP, PERSON } from "./client/channel.js";
export type {
  Chat,
  MemberPage,
  MutePage,
  Presence,
  ReportPage,
  Thread,
  ThreadFilters,
  ThreadPage,
  ThreadRow,
} from "./client/chats/chat.js";
export type { PendingAnswer } from "./client/chats/pending-answers.js";
export type { Rules } from "./client/chats/rules.js";
export { getSwitches, setSwitch } from "./client/chats/switches.js";
export { type ClientOptions, type SearchPage, WukongClient } from "./client/client.js";
export type { Login } from "./client/connection.js";
export type { Content, FileContent, ImageContent, RawContent, Reply } from "./client/content.js";
export { type ErrorCode, errorCode } from "./client/error-code.js";
export { ActionFailed, BackendError, REASONS, Refused } from "./client/errors.js";
export type { Events, State } from "./client/events.js";
export type { Message, ThreadSummary } from "./client/message.js";
export type { FileOptions, SendOptions, Sent } from "./client/outbox/sending.js";
export { decode, encode } from "./client/payload.js";
export type { PickedFile } from "./client/picked-file.js";
export type { UploadTarget } from "./client/platform/host.js";
export type { Profile, ProfileLoader } from "./client/profiles.js";
export type { ClientStorage, OutboxStorage } from "./client/storage/storage.js";
export { THREAD } from "./client/threads/thread-ids.js";
