/** The globals that the client may use beside ES2019: timers, the log, and the types of the values that an app passes. */
type TimerId = number & { unref?(): void };
declare function setTimeout(action: () => void, delayMs?: number): TimerId;
declare function clearTimeout(id: TimerId | undefined): void;
declare const console: { error(...values: unknown[]): void; warn(...values: unknown[]): void };

interface URL {
  readonly href: string;
}

interface Blob {
  readonly size: number;
  readonly type: string;
  arrayBuffer(): Promise<ArrayBuffer>;
}

interface File extends Blob {
  readonly name: string;
}

interface Event {
  readonly type: string;
}

interface CustomEvent<Detail = unknown> extends Event {
  readonly detail: Detail;
}

interface EventTarget {
  addEventListener(name: string, listener: (event: Event) => void, options?: unknown): void;
  removeEventListener(name: string, listener: (event: Event) => void, options?: unknown): void;
  dispatchEvent(event: Event): boolean;
}
