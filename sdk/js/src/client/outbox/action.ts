/** What a user does, as JSON that the outbox stores and that tabs exchange. */
import type { ChatSwitches } from "../answers.js";
import type { Refused } from "../errors.js";
import type { PickedFile } from "../picked-file.js";

export const CHANGE_NAMES = [
  "read",
  "unread",
  "set_chat",
  "edit",
  "recall",
  "react",
  "pin",
  "unpin",
  "follow",
  "unfollow",
] as const;

/** The name and type with which a cover is uploaded. */
export const COVER = { name: "cover.jpg", type: "image/jpeg" };

/** A call that changes a chat or one of its messages. */
export interface Change {
  name: (typeof CHANGE_NAMES)[number];
  /** The fields of the call, without those that name the chat. `set_chat` has one. */
  body: Partial<ChatSwitches> & {
    seq?: number;
    deleted?: boolean;
    message_id?: string;
    emoji?: string;
    payload?: string;
    version?: string;
    epoch?: string | undefined;
    request_id?: string;
  };
  /** Only for an `edit` of the words whose payload has rounded integers: the seq of the message with the exact ones. */
  exactSeq?: number;
  /** Only for `unread`: the chat is marked if others wrote between `seenSeq` and this seq. */
  belowSeq?: number;
  /** With `belowSeq`, and without `seenSeq`: only messages after this time count. */
  unseenSinceMs?: number;
}

/** What tells whether the server still has a file that no message names. */
export interface Uploaded {
  /** Unix seconds. */
  expiresAt: number;
  /** As they were before the upload. */
  epoch: string | undefined;
  installation: string | undefined;
}

export interface Sending {
  name: "send";
  clientMsgNo: string;
  /** It never changes after it was first sent, because the server would then store the message again. */
  payload: string;
  noPersist?: boolean;
  syncOnce?: boolean;
  /** Set until the file is uploaded. Without `uri`, its bytes have a key of their own in the storage. */
  file?: PickedFile | { name: string; type: string } | undefined;
  /**
   * With `file`: the option `media`, until the prepared file has replaced the original. Version 0.8 ignores it, so the
   * original is stored under a key that its tabs never read.
   */
  preparation?: "small" | "full" | "done" | undefined;
  /**
   * With `file`: whether it may be sent with its position. With "given" and no `preparation`, its bytes stay as they are.
   * Version 0.9 ignores this, so its tabs never get the original.
   */
  consent?: "missing" | "given" | undefined;
  /** With `file`: its sender had no option `upload`. Other files must not get into the server's store, which has no logins. */
  isForServer?: boolean | undefined;
  /** Set if the payload names a file that was uploaded to the server's store. */
  uploaded?: Uploaded | undefined;
  /** The `clientMsgNo` of a quoted message that had no seq yet. */
  quotedNo?: string | undefined;
}

/** An error in a form that survives JSON. A Refused has a number as its code. */
export interface Failure {
  code?: number | string | undefined;
  status?: number | undefined;
  /** The result of `errorCode`. Version 0.6 stored none. */
  errorCode?: string | undefined;
  sizes?: Refused["sizes"];
  reason?: number | undefined;
  text: string;
}

/** When and where the user has acted. A retry replaces these fields. */
export interface Origin {
  /** Unix milliseconds. It rises within a chat, and so gives the order. */
  createdAtMs: number;
  /** The last message of the chat that the client had when the user acted. */
  seenSeq?: number | undefined;
  /** The content epoch and the unix seconds of that message, because a restore gives its seq to another one. */
  seen?: { epoch: string; timestamp: number } | undefined;
  /** Only the tab with this id sends the action. */
  tab: string;
  /** The action is sent to no other installation. Missing if the client knew none, as in version 0.6. */
  installation?: string | undefined;
}

export type Action = (Change | Sending) &
  Origin & {
    id: string;
    channelId: string;
    channelType: number;
    /** Set for a message that is kept after it has failed. */
    failure?: Failure | undefined;
  };

/** Returns what a change sets. Of two changes with the same subject, the later one decides. */
export function findSubject({ name, body }: Change): string {
  if (name === "set_chat") {
    return `${name} ${Object.keys(body)}`;
  }
  return `${name === "unpin" ? "pin" : name === "unfollow" ? "follow" : name} ${body.message_id ?? ""}`;
}
