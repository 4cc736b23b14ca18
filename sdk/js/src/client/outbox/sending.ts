/** The options and the result of sending a message. */

export interface Sent {
  messageId: string;
  messageSeq: number;
}

export interface SendOptions {
  /** The number of a message that an earlier page has tried to send, so that it is stored only once. */
  clientMsgNo?: string | undefined;
  /** Do not store the message: only connected users receive it. */
  noPersist?: boolean | undefined;
  /** Send a command, which is for the app and not shown. */
  syncOnce?: boolean | undefined;
}
