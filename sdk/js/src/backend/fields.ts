/** Rejects values that JSON would lose, so that the server would carry out another request than the caller meant. */
import { checkContent } from "../json-content.js";
import { findUidProblem } from "../uid.js";
import { APP_DATA, toJsonValue } from "./ids.js";
import type { Route } from "./route.js";

/** Without `channel_type`, WuKongIM would use type 0 for these endpoints, and report success. */
const TYPE_ZERO_PATHS = ["/message/send", "/channel/info", "/channel/delete"];
/** Without `channel_id`, these endpoints act on all channels. */
const ALL_CHANNELS_PATHS = ["/user/mute", "/user/unmute", "/erase", "/retention/run"];
/** Without `login_uid`, these endpoints read any channel. */
const OPTIONAL_READER_PATHS = ["/messages", "/message", "/channel/last_message", "/channel/max_message_seq"];
const RESET_PATHS = ["/channel", "/channel/subscriber_add"];
/** These endpoints put users on a list, which is useless if they cannot log in. */
const LISTING_PATH = /^\/(channel|(tmp)?channel\/(subscriber|blacklist|whitelist)_(add|set))$/;
/** For paging, the server's default is a valid result of code such as `limit: Number(query.limit)`. */
const PAGING_FIELD = /^(limit|msg_count|page|page_size|pull_mode|version|(start|end)_message_seq)$/;

/** Throws TypeError for a body with an incomplete channel or an unusable uid, or with a field that would become null or `{}`. */
export function checkFields({ path, fields }: Route, body: object): void {
  const { channel_id, channel_type, reset } = body as Record<string, unknown>;
  const replacesList = path.endsWith("_set") || (reset === 1 && RESET_PATHS.includes(path));
  for (const [name, value] of Object.entries(body).filter(([each]) => fields?.includes(each))) {
    if (replacesList && (name === "subscribers" || name === "uids") && value === undefined) {
      throw new TypeError(`${name} is undefined: pass an array with all uids of the new list`);
    }
    if (LISTING_PATH.test(path) && (name === "subscribers" || name === "uids")) {
      checkUids(name, value);
    }
    const meansDefault = PAGING_FIELD.test(name) || (name === "expire" && value === Infinity);
    if (typeof value === "number" && !Number.isFinite(value) && !meansDefault) {
      throw new TypeError(`${name} must be a finite number, not ${value}`);
    }
    if (APP_DATA.includes(name)) {
      checkContent(name, value);
    }
  }
  if (TYPE_ZERO_PATHS.includes(path) && channel_id && (channel_type === undefined || channel_type === null)) {
    throw new TypeError("channel_type is missing: pass 1 for a one-to-one chat, or 2 for a group");
  }
  const isUnset = "channel_id" in body && (channel_id === undefined || channel_id === "");
  if (ALL_CHANNELS_PATHS.includes(path) && channel_type && isUnset) {
    throw new TypeError("channel_id is missing: pass it, or omit channel_type to act on all channels");
  }
}

/** Throws TypeError for a read whose user is given but unset, so that the server would not check what they may see. */
export function checkReader({ path }: Route, parameters: object): void {
  if (OPTIONAL_READER_PATHS.includes(path) && "login_uid" in parameters && !`${parameters.login_uid ?? ""}`.trim()) {
    throw new TypeError("login_uid is empty: pass the user's id, or omit it to read without a check");
  }
  if (path === "/message/search" && "uid" in parameters && parameters.uid === undefined) {
    throw new TypeError("uid is undefined: pass the user's id, or omit it to search the messages of all users");
  }
}

/** The server skips null and blank strings. `checkBodyIds` has checked the types. */
function checkUids(name: string, list: object | null | undefined): void {
  for (const item of (toJsonValue(list) ?? []) as (object | null)[]) {
    const uid = toJsonValue(item) as string | null;
    const problem = uid?.trim() && findUidProblem(uid);
    if (problem) {
      throw new TypeError(`${name} contains ${JSON.stringify(uid?.slice(0, 100))}: ${problem}`);
    }
  }
}

/** Throws TypeError for a deletion with an empty filter, which the server would read as "all". */
export function checkDeletionFilter({ path }: Route, body: object): void {
  const { channel_id, all, event } = (toJsonValue(body) ?? {}) as Record<string, object | undefined>;
  if ((path === "/erase" || path === "/retention/run") && toJsonValue(channel_id) === "") {
    throw new TypeError("channel_id is empty: pass an id, or omit it and channel_type to act on all channels");
  }
  if (path === "/webhook/refused/drop" && all && toJsonValue(event) === "") {
    throw new TypeError("event is empty: pass an event type, or omit it to delete events of all types");
  }
}
