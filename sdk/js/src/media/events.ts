/** Waiting for an event, with a time limit. */

/** Rejects after the event `error`, after the time limit, or when aborted. */
export function waitForEvent<Type extends Event>(
  target: EventTarget,
  name: string,
  timeoutMs: number,
  signal: AbortSignal | undefined,
): Promise<Type> {
  const listeners = new AbortController();
  const options = { signal: listeners.signal };
  let timer: ReturnType<typeof setTimeout>;
  return new Promise<Type>((resolve, reject) => {
    signal?.throwIfAborted();
    timer = setTimeout(
      () =>
        reject(
          new Error(`the browser took too long to process the media file (no "${name}" event within ${timeoutMs} ms)`),
        ),
      timeoutMs,
    );
    target.addEventListener(name, (event) => resolve(event as Type), options);
    target.addEventListener(
      "error",
      () =>
        reject(
          new Error(`the browser failed to process the media file (it fired "error" instead of the "${name}" event)`),
        ),
      options,
    );
    signal?.addEventListener("abort", () => reject(signal.reason), options);
  }).finally(() => {
    clearTimeout(timer);
    listeners.abort();
  });
}
