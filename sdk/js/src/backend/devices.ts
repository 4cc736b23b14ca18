/** Keeps a request for one device or session from acting on all of a user's devices. */
import type { WukongApi } from "../api.js";
import { ApiError } from "./errors.js";
import { toJsonValue } from "./ids.js";
import type { Route } from "./route.js";

const IDS = ["device_id", "session_id"];
const NEW_FIELDS: Record<string, string[]> = {
  "/user/token": ["device_id"],
  "/user/device_quit": [...IDS, "reason", "reason_code"],
};

/** Whether a request has fields that a node of an earlier release would ignore. Throws TypeError for an empty id. */
export function needsDeviceSupport({ path }: Route, body: object): boolean {
  const names = NEW_FIELDS[path];
  if (!names) {
    return false;
  }
  const fields = (toJsonValue(body) ?? {}) as Record<string, unknown>;
  for (const name of names.filter((each) => IDS.includes(each) && each in fields)) {
    const isOptional = path === "/user/token" && fields[name] !== "";
    if (!fields[name] && !isOptional) {
      throw new TypeError(`${name} is empty: pass an id, or omit the field to act on all devices of a kind`);
    }
  }
  return names.some((name) => fields[name]);
}

/** Rejects unless every node reads those fields. The next request may reach another node, so one node's isn't enough. */
export async function checkDeviceSupport(api: WukongApi, body: object, signal?: AbortSignal): Promise<void> {
  const { uid } = toJsonValue(body) as { uid: string };
  try {
    if ((await api.getUserDevices({ uid }, { signal })).is_available) {
      return;
    }
  } catch (error) {
    if (!(error instanceof ApiError && error.status === 404)) {
      throw error;
    }
  }
  const text =
    "the server can't yet act on one device or send a logout's reason; finish the upgrade of all nodes first";
  throw new ApiError(text, { status: 503, code: "upgrade_needed" });
}
