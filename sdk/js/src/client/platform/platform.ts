/** The client's way to the network, the storage and other tabs. No method of the last two throws or hangs. */
import type { Options } from "../options.js";
import type { Host } from "./host.js";
import { SafeStorage } from "./safe-storage.js";
import { type TabOwner, Tabs } from "./tabs.js";

export interface Platform {
  host: Host;
  /** A value may be gone at any time, also after a successful write. */
  storage: SafeStorage;
  /** A message may arrive late or never. */
  tabs: Tabs;
}

export function createPlatform(
  options: Options<never>,
  owner: TabOwner,
  onError: (error: Error) => void,
  host: Host,
): Platform {
  const storage = options.storage ?? undefined;
  const target = options.backend ?? options.url ?? [];
  const addresses = typeof target === "function" ? [] : [target].flat().map(String);
  return {
    host,
    storage: new SafeStorage(storage, onError),
    tabs: new Tabs(owner, addresses, storage),
  };
}
