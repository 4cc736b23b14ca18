/** The platform's EventTarget, or in React Native, which has none, as much of one as the client needs. */

interface PlainEvent {
  type: string;
  detail: unknown;
}
type PlainListener = (event: PlainEvent) => void;

class PlainTarget {
  #listeners = new Map<string, Set<PlainListener>>();

  addEventListener(name: string, listener: PlainListener): void {
    this.#listeners.set(name, (this.#listeners.get(name) ?? new Set()).add(listener));
  }

  removeEventListener(name: string, listener: PlainListener): void {
    this.#listeners.get(name)?.delete(listener);
  }

  dispatchEvent(event: PlainEvent): boolean {
    const listeners = this.#listeners.get(event.type) ?? new Set();
    for (const listener of [...listeners]) {
      try {
        if (listeners.has(listener)) {
          listener(event);
        }
      } catch (error) {
        // As in browsers, the error is reported, but reaches neither the client nor the other listeners.
        setTimeout(() => {
          throw error;
        });
      }
    }
    return true;
  }
}

const hasEvents = Boolean(globalThis.EventTarget && globalThis.CustomEvent);

export const Target: typeof EventTarget = hasEvents ? EventTarget : (PlainTarget as unknown as typeof EventTarget);

/** @internal */
export function dispatch(target: EventTarget, type: string, detail?: unknown): void {
  target.dispatchEvent(hasEvents ? new CustomEvent(type, { detail }) : ({ type, detail } as CustomEvent));
}
