/** An app for what version 0.9 of the package has added or changed. It is only compiled, and never changes. */
import type { JSX } from "react";
import { type Chat, type FileOptions, type Message, Refused, WukongClient } from "wukong-im-client";
import { type EditMessageBody, type SendFileBody, WukongApi } from "wukong-im-client/backend";
import { WukongInboxElement } from "wukong-im-client/elements";
import "wukong-im-client/jsx";
import { useChat } from "wukong-im-client/react";

declare function show<Value>(value: Value): void;

const client = new WukongClient({ backend: "/chat" });
const photo = new File(["pixels"], "lunch.jpg");

export async function talk(chat: Chat, message: Message): Promise<void> {
  const voice: FileOptions = { media: "full", second: 3 };
  await chat.sendFile(new File(["sound"], "voice.ogg"), voice);
  try {
    await chat.sendFile(photo, { media: "small", replyTo: message });
  } catch (error) {
    if (error instanceof Refused && error.sizes) {
      show<number[]>([error.sizes.fileBytes, error.sizes.limitBytes]);
    }
  }
  show<"upload" | undefined>(message.waitsFor);
  if (message.file) {
    const { url, keyState, cover, isCoverStored, width, height, second } = message.file;
    show<["loading" | "refused" | undefined, string | undefined, true | undefined]>([keyState, cover, isCoverStored]);
    show<(number | undefined)[]>([width, height, second]);
    show<[string, boolean]>([chat.fileUrl(url), await chat.renewFileUrl(url)]);
  }
}

// -- elements --

const inbox = new WukongInboxElement();
inbox.features = "media voice";
inbox.texts = { record: "Record", fileRefused: "Private", waitingForUpload: "Waiting" };

show<JSX.IntrinsicElements["wukong-chat"]>({ client, channel: "lunch", "channel-type": "2", features: "media" });
show<JSX.IntrinsicElements["wukong-inbox"]>({ client, onchatchange: (event) => show(event.detail) });

// -- hooks --

export function useScreen(url: string): void {
  show<string>(useChat(client, "lunch", 2).fileUrl(url));
}

// -- back end --

const api = new WukongApi();
const lunch = { channel_id: "lunch", channel_type: 2 };
const signal = AbortSignal.timeout(1000);

const { url: cover } = await api.uploadFile(photo, { ...lunch, from_uid: "ann" }, { signal });
const body: SendFileBody = { ...lunch, from_uid: "ann", client_msg_no: "once", locked: 1, payload: { cover } };
await api.sendFile(new File(["frames"], "lunch.mp4"), body);
show<Response>(await api.downloadFile(cover, { signal }));

const edit: EditMessageBody = { ...lunch, login_uid: "ann", message_id: "1", payload: { type: 1, content: "noon" } };
await api.editMessage({ ...edit, expected_version: "0" }, { signal });
show<string[]>(await api.listSubscribers(lunch, { signal }));
show<{ kept: string[]; pending_nodes: number[] }>(await api.forgetUser("ben", { signal }));
show<{ erased: number; pending_nodes: number[] }>(await api.eraseAccount("ben", { signal }));
