import { useEffect, useState } from "react";
import { useClient } from "./client";

const POLL_MS = 10_000;

interface Polled<Value> {
  /** The last answer. */
  value?: Value;
  /** Why the last attempt has failed. The next poll repeats it. */
  error?: Error;
}

/** Reads what the server does not push, while the page is visible. load: from `useCallback`. */
export function usePolled<Value>(load: () => Promise<Value>): Polled<Value> & { reload: () => void } {
  const isConnected = useClient().state === "connected";
  const [polled, setPolled] = useState<Polled<Value>>({});
  const [reloads, setReloads] = useState(0);

  useEffect(() => {
    if (!isConnected) {
      return;
    }
    let isCurrent = true;
    const onValue = (value: Value) => isCurrent && setPolled({ value });
    const onError = (error: Error) => isCurrent && setPolled((last) => ({ ...last, error }));
    const poll = () => document.hidden || load().then(onValue, onError);
    const timer = setInterval(poll, POLL_MS);
    poll();
    return () => {
      isCurrent = false;
      clearInterval(timer);
    };
  }, [load, isConnected, reloads]);

  return { ...polled, reload: () => setReloads((count) => count + 1) };
}
