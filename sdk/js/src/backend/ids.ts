/** Rejects ids that would reach the server as other ids. JSON turns NaN into null, and a URL turns null into "null". */
import type { Route } from "./route.js";

const TEXT_ID = /(^|_)(uid|channel_id|client_msg_no)$/;
const TEXT_IDS = /^(uids|subscribers|client_msg_nos)$/;
const OPTIONAL_IDS: Record<string, string[]> = {
  "/route": ["uid"],
  "/message/explain": ["client_msg_no"],
  "/cluster/messages": ["message_id"],
};
/** The names of the fields that can contain any JSON. */
export const APP_DATA = ["payload", "data", "body"];

/**
 * Throws TypeError for a wrong id in a body, or in the objects of its lists. A body that is a list contains uids.
 * Fields that the server ignores, such as the other columns of a database row, can have any value.
 */
export function checkBodyIds(route: Route, body: object | null, prefix = ""): void {
  for (const [name, given] of Object.entries(Array.isArray(body) ? { uids: body } : (body ?? {}))) {
    const isRead = Array.isArray(body) || route.fields?.includes(prefix + name);
    const value = isRead && !APP_DATA.includes(name) ? toJsonValue(given) : undefined;
    if (value === undefined || value === null) {
      continue;
    }
    if (TEXT_ID.test(name)) {
      checkText(name, value);
    } else if (TEXT_IDS.test(name)) {
      if (!Array.isArray(value)) {
        throw new TypeError(`${name} must be an array of strings`);
      }
      // The server skips null. A list of nothing else is a mistake, which could empty a group.
      const items = [...value].filter((each) => each !== null);
      for (const each of items.length > 0 ? items : value) {
        checkText(`each item of ${name}`, toJsonValue(each));
      }
    } else if (Array.isArray(value)) {
      for (const item of value.filter((each) => typeof each === "object" && !Array.isArray(each))) {
        checkBodyIds(route, item, `${prefix}${name}.`);
      }
    }
  }
}

/** Omits the optional ids that are null. A filter such as `uid` stays, because omitting it would show other users. */
export function omitNullIds({ path }: Route, parameters: object): object {
  const isOptional = (name: string) => name === "login_uid" || OPTIONAL_IDS[path]?.includes(name);
  return Object.fromEntries(Object.entries(parameters).filter(([name, value]) => value !== null || !isOptional(name)));
}

/** Throws TypeError for a wrong id among the parameters of a URL. Exact numbers and objects with a text are valid. */
export function checkParameterIds(route: Route, parameters: object): void {
  for (const [name, value] of Object.entries(parameters).filter(([each]) => route.parameters?.includes(each))) {
    if (name === "channel_type" && "channel_id" in parameters && parameters.channel_id && Number.isNaN(value)) {
      throw new TypeError("channel_type must be a finite number, not NaN");
    }
    if (value === undefined || !(TEXT_ID.test(name) || name === "message_id")) {
      continue;
    }
    const isObject = typeof value === "object" && value !== null;
    const hasText = isObject && !(Symbol.iterator in value) && value.toString !== Object.prototype.toString;
    checkText(name, hasText || typeof value === "bigint" || Number.isSafeInteger(value) ? `${value}` : value);
  }
}

/** Returns a value as JSON would write it. The id classes of database drivers write themselves as strings. */
export function toJsonValue(value: { toJSON?(): unknown } | null | undefined): unknown {
  return typeof value?.toJSON === "function" ? value.toJSON() : value;
}

function checkText(name: string, value: unknown): void {
  if (typeof value !== "string") {
    throw new TypeError(`${name} must be a string, not ${value === null ? "null" : typeof value}`);
  }
  if (!value.isWellFormed()) {
    throw new TypeError(`${name} is not valid Unicode: it contains an unpaired surrogate, such as half of an emoji`);
  }
}
