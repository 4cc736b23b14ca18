/** The features of browsers that the client uses if they exist. Each function gives undefined otherwise. */

import { isVague } from "../../file-content.js";
import { findFormat, HEAD_BYTES } from "../../media/signatures.js";
import type { PickedFile } from "../picked-file.js";
import type { OutboxStorage } from "../storage/storage.js";
import { tryOptional } from "./failures.js";

export function findNativeEvents(): { Target: typeof EventTarget; Event: typeof CustomEvent } | undefined {
  return tryOptional(() => EventTarget && CustomEvent && { Target: EventTarget, Event: CustomEvent });
}

export function createRandomBytes(count: number): Uint8Array | undefined {
  return tryOptional(() => crypto.getRandomValues(new Uint8Array(count)));
}

/** Returns a map that forgets the values which nothing else refers to. */
export function createWeakValueMap<Value extends object>(): ValueMap<Value> | undefined {
  return tryOptional(() => {
    const references = new Map<string, WeakRef<Value>>();
    const get = (key: string) => references.get(key)?.deref();
    const registry = new FinalizationRegistry<string>((key) => get(key) ?? references.delete(key));
    const set = (key: string, value: Value) => {
      references.set(key, new WeakRef(value));
      registry.register(value, key);
    };
    return { get, set, delete: (key) => references.delete(key) };
  });
}

export interface ValueMap<Value> {
  get(key: string): Value | undefined;
  set(key: string, value: Value): unknown;
  delete(key: string): unknown;
}

export interface TabChannel {
  onmessage: ((event: { data: string }) => void) | null;
  postMessage(text: string): void;
  close(): void;
}

/** Node has a BroadcastChannel too, but the clients of a server's process are not the tabs of one person. */
export function findTabChannel(): (new (name: string) => TabChannel) | undefined {
  return tryOptional(() => location && (BroadcastChannel as new (name: string) => TabChannel));
}

/** Node has a `sessionStorage` too, but all clients of a server's process would share it. A sandboxed frame has none. */
export function findSessionStorage(): OutboxStorage | undefined {
  return tryOptional(() => document.defaultView?.sessionStorage ?? undefined);
}

/** Returns a switch for the browser's question before the page is left. The browser asks only if `isNeeded` says so then. */
export function createLeaveQuestion(isNeeded: () => boolean): ((isOn: boolean) => void) | undefined {
  const page = tryOptional(() => document.defaultView);
  const ask = (event: Event) => isNeeded() && event.preventDefault();
  // Firefox keeps no page with such a listener in its cache for the back button.
  return page ? (isOn) => page[isOn ? "addEventListener" : "removeEventListener"]("beforeunload", ask) : undefined;
}

export function isPageHidden(): boolean | undefined {
  return tryOptional(() => document.visibilityState === "hidden");
}

export function createFile(bytes: Blob | Uint8Array<ArrayBuffer>, name: string, type: string): File | undefined {
  return tryOptional(() => new File([bytes], name, { type }));
}

export function createLocalUrl(file: Blob): string | undefined {
  return tryOptional(() => URL.createObjectURL(file));
}

export function revokeLocalUrl(url: string): void {
  tryOptional(() => URL.revokeObjectURL(url));
}

/** Whether the file is a folder, or was deleted or changed since the user picked it. */
export async function isUnreadable(file: File): Promise<boolean> {
  try {
    // A folder may have the size 0, and an empty slice reads nothing.
    await (file.size > 0 ? file.slice(0, 1) : file).arrayBuffer();
    return false;
  } catch (error) {
    // React Native lacks the method.
    return typeof DOMException !== "undefined" && error instanceof DOMException;
  }
}

/** Tells by a file's first bytes whether its format can hold a position, and the type of a JPEG, PNG, GIF or WebP file. */
export async function readFormat(file: File): Promise<{ mayHaveMetadata: boolean; pictureType?: string }> {
  try {
    const head = new Uint8Array(await file.slice(0, HEAD_BYTES).arrayBuffer());
    const [type, layout = "none"] = findFormat(head, file.size);
    return { mayHaveMetadata: layout !== "none", ...(type === `image/${layout}` && { pictureType: type }) };
  } catch {
    // React Native lacks the method.
    return { mayHaveMetadata: isVague(file.type) };
  }
}

export async function readPickedFile({ uri, name, type }: PickedFile): Promise<File | undefined> {
  try {
    return createFile(await (await fetch(uri)).blob(), name, type);
  } catch {
    // The URL is revoked, or only the app can read it.
    return undefined;
  }
}

export async function readImageSize(file: File): Promise<{ width: number; height: number } | undefined> {
  try {
    const bitmap = await createImageBitmap(file);
    const { width, height } = bitmap;
    bitmap.close();
    return { width, height };
  } catch {
    // Node cannot read pictures, and browsers not every format.
    return undefined;
  }
}
