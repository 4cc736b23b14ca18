/** The calls that WukongClient makes to a back end, for one user. */
import type { WukongApi } from "../api.js";
import { GRANTS, GRANTS_BY_CALL, type Grant, type UserCallName } from "../routes.js";
import { findUidProblem } from "../uid.js";
import type { Backend } from "../wukong-client.js";
import { CallRefused, invalidRequest } from "./errors.js";
import { Forwarder } from "./forwarding.js";
import { type RuleOptions, Rules, SYSTEM_UID } from "./rules.js";
import { createSession, endSessions, type SessionOptions } from "./session.js";
import { checkSecret } from "./tokens.js";

/** The other grants are off by default, because an app's `allow` may not know their calls. */
const DEFAULT_GRANTS: readonly Grant[] = ["read", "write", "pin"];

export interface BackendOptions extends RuleOptions, SessionOptions {
  /**
   * The calls that users may make. Default: read, write and pin. The others are members, presence, search, block,
   * report, moderate and upload. Write stands for react, edit and recall.
   */
  grants?: readonly Grant[] | undefined;
}

/** The calls of one user without HTTP: the option `backend` of a client in your back end, such as a bot. */
export function createBackend(api: WukongApi, uid: string, options: BackendOptions = {}): Backend {
  if (typeof uid !== "string") {
    throw new TypeError(`uid must be a string, not ${typeof uid}`);
  }
  checkOptions(options);
  const { grants = DEFAULT_GRANTS } = options;
  const rules = new Rules(uid, options);
  const forwarder = new Forwarder(api, uid, grants, rules);
  const granted = Object.entries(GRANTS_BY_CALL)
    .filter(([, sufficient]) => sufficient.some((grant) => grants.includes(grant)))
    .map(([name]) => name);

  return async (call, body) => {
    if (call !== "session" && call !== "logout" && !isForwarded(call)) {
      throw new CallRefused(404, "unknown_call", `there is no call ${call}`);
    }
    if (findUidProblem(uid) || uid === SYSTEM_UID) {
      throw invalidRequest(findUidProblem(uid) ?? "the system account can't log in");
    }
    if (typeof body !== "object" || !body) {
      throw invalidRequest("the body must be a JSON object");
    }
    if ((body.expected_uid ?? uid) !== uid) {
      throw new CallRefused(409, "user_changed", "another user has logged in");
    }
    if (isForwarded(call)) {
      return forwarder.call(call, body);
    }
    await rules.checkAllowed({ call });
    if (call === "logout") {
      return endSessions(api, uid, options);
    }
    return { ...(await createSession(api, uid, body.device_id, options)), calls: ["session", "logout", ...granted] };
  };
}

export function checkOptions({ grants = DEFAULT_GRANTS, tokenSecret }: BackendOptions): void {
  if (!Array.isArray(grants) || !grants.every((each) => GRANTS.includes(each))) {
    throw new TypeError(`grants must be a list of these names: ${GRANTS.join(", ")}`);
  }
  if (tokenSecret !== undefined) {
    checkSecret(tokenSecret);
  }
}

function isForwarded(call: string): call is UserCallName {
  return Object.hasOwn(GRANTS_BY_CALL, call);
}
