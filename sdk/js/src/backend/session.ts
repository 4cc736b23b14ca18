/** The calls `session` and `logout`, which the back end answers itself. */
import type { WukongApi } from "../api.js";
import type { TokenBody } from "../routes.js";
import { ApiError, CallRefused, invalidRequest } from "./errors.js";
import { BANNED } from "./route.js";
import { SHARED, signToken } from "./tokens.js";

const WEB = 1;

export interface SessionOptions {
  /** The URL that clients connect to, such as "wss://im.example.com/ws". Default: the response of GET /route */
  wsUrl?: string | string[] | undefined;
  /** The kind of device of the clients: 0 phone, 1 web, 2 PC. Each has its own tokens and its own logout. Default: 1 */
  deviceFlag?: 0 | 1 | 2 | undefined;
  /** The device level. With 2, the default, several tabs connect and the user counts as online. 0: not as online. 1: one tab. */
  deviceLevel?: 0 | 1 | 2 | undefined;
  /** The server's `wukong.tokenSecret`. With it, tokens are signed instead of stored, and a logout can't revoke them. */
  tokenSecret?: string | undefined;
  /** With `tokenSecret`: one of the server's `wukong.tokenAudience`, if it has that setting. */
  tokenAudience?: string | undefined;
}

/** Returns what a client needs for its next connection. `deviceId` is the client's option, if it has set that. */
export async function createSession(api: WukongApi, uid: string, deviceId: unknown, options: SessionOptions) {
  if (deviceId !== undefined && (typeof deviceId !== "string" || !deviceId)) {
    throw invalidRequest("device_id must be a string that is not empty");
  }
  const { wsUrl, deviceFlag = WEB, deviceLevel = SHARED, tokenSecret, tokenAudience } = options;
  const token = tokenSecret
    ? await signToken(tokenSecret, uid, { deviceLevel, deviceFlag, audience: tokenAudience })
    : await storeToken(api, { uid, device_flag: deviceFlag, device_level: deviceLevel }, deviceId);
  const route = wsUrl ? undefined : await api.getRoute({ uid });
  return { uid, token, deviceFlag, url: wsUrl || route?.wss_addr || route?.ws_addr };
}

/** Disconnects all devices of this kind of a user, and deletes their stored tokens. */
export function endSessions(api: WukongApi, uid: string, { deviceFlag = WEB }: SessionOptions) {
  return api.userDeviceQuit({ uid, device_flag: deviceFlag });
}

/** A token is random, so none comes back after a logout. Those of other tabs and processes stay valid. */
async function storeToken(api: WukongApi, owner: Omit<TokenBody, "token">, deviceId?: string): Promise<string> {
  const token = Buffer.from(crypto.getRandomValues(new Uint8Array(32))).toString("hex");
  try {
    // A device that was logged out by its id could never log in again with a shared token.
    await api.userToken({ ...owner, token, ...(deviceId ? { device_id: deviceId } : { keep_earlier: 1 }) });
  } catch (error) {
    const isBanned = error instanceof ApiError && error.reason === BANNED;
    throw isBanned ? new CallRefused(403, "banned", "the user is banned", BANNED) : error;
  }
  return token;
}
