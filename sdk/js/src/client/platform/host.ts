/** The interface to the program that runs the client: a browser, Node, React Native or a mini program. */
import type { MediaMode, PreparedMedia } from "../../media/types.js";
import type { PickedFile } from "../picked-file.js";
import type { Cancellation } from "../util.js";

/** Where a file goes, such as a presigned address of S3. */
export interface UploadTarget {
  /** The client sends the file there with PUT. */
  uploadUrl: string;
  headers?: Record<string, string> | undefined;
  /** If set, the client posts a form instead: these fields, and then the file as the field "file". */
  fields?: Record<string, string> | undefined;
  /** The address from which the recipients get the file. */
  url: string;
}

/** @internal Both methods may throw. */
export interface Socket {
  /** Does nothing unless the socket is open. */
  send(text: string): void;
  close(): void;
}

/** @internal No method is called before `openSocket` has returned. */
export interface SocketListener {
  onOpen(): void;
  onMessage(text: string): void;
  /** Also for a failed attempt, and possibly more than once. */
  onClose(reason?: string): void;
}

/** @internal A hidden page keeps its network, but an app in the background loses it. */
export type HostEvent = "online" | "offline" | "visible" | "hidden" | "foreground" | "background";

/** The network and the life cycle of a platform. Only this package implements it, so its methods are not declared. */
export interface Host {
  readonly name: string;
  /** @internal Uploads at once, in all chats together. */
  readonly uploadsLimitCount: number;
  /** @internal Only a form is uploaded with progress, and without having the whole file in memory. */
  readonly prefersForms: boolean;
  /** @internal Throws if no attempt to connect could work. */
  check?(): void;
  /** @internal */
  openSocket(url: string, listener: SocketListener): Socket;
  /** @internal Rejects if no answer comes. */
  post(
    url: string,
    headers: Record<string, string>,
    body: string,
    cancellation: Cancellation,
  ): Promise<{ status: number; text: string }>;
  /** @internal Resolves to the HTTP status, and rejects if no answer comes. onProgress gets values from 0 to 1. */
  upload(
    file: File | PickedFile,
    target: UploadTarget,
    cancellation: Cancellation,
    onProgress: (progress: number) => void,
  ): Promise<number | "unreadable">;
  /** @internal Resolves to the size in bytes. Rejects, or resolves to undefined, if the platform cannot tell. */
  readSize(file: PickedFile, cancellation: Cancellation): Promise<number | undefined>;
  /** @internal Removes the metadata. Rejects if it is cancelled, or if its code cannot be loaded. */
  prepareFile?(
    file: File,
    mode: MediaMode,
    wantsCover: boolean,
    cancellation: Cancellation,
  ): Promise<PreparedMedia | undefined>;
  /** @internal For platforms without `prepareFile`. Resolves to undefined if the platform cannot read the file. */
  findPosition?(
    file: File | PickedFile,
    cancellation: Cancellation,
  ): Promise<"position" | "none" | "missing" | undefined>;
  /** @internal Returns a function that removes the listener. */
  watch(listener: (event: HostEvent) => void): () => void;
}
