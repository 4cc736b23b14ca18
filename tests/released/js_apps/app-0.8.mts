/** An app for what version 0.8 of the package has added or changed. It is only compiled, and never changes. */
import { type Chat, type ErrorCode, type Message, type PendingAnswer, WukongClient } from "wukong-im-client";
import {
  type Access,
  type SendFileBody,
  verifyWebhook,
  type WebhookOptions,
  WukongApi,
} from "wukong-im-client/backend";
import { type Action, WukongInboxElement } from "wukong-im-client/elements";
import { useChat } from "wukong-im-client/react";

declare function show<Value>(value: Value): void;

const client = new WukongClient({ backend: "/chat" });
show<ErrorCode[]>(["files_off", "not_granted"]);

export async function talk(chat: Chat, message: Message): Promise<void> {
  await chat.sendFile(new File(["soup"], "menu.txt"));
  show<[true | undefined, string | undefined]>([message.file?.isStored, message.file?.mediaType]);
  show<(boolean | undefined)[]>([message.isBot, message.isStopped]);
  const answers: readonly PendingAnswer[] = chat.pendingAnswers;
  for (const answer of answers) {
    show<["thinking" | "writing" | "failed", boolean]>([answer.state, answer.mayStop]);
    await chat.stopAnswer(answer);
  }
  await chat.stopAnswer({ botUid: "helper", questionId: message.messageId });
}

// -- elements --

const inbox = new WukongInboxElement();
inbox.features = "search members presence";
inbox.markdown = "bots";
inbox.markdown = "all";
inbox.reactions = ["👍"];
inbox.allowAction = (action: Action) => action.name !== "report" || action.message?.fromUid !== action.uid;
inbox.texts = { stopAnswer: "Stop", fileDeleted: "Gone", "error.store_full": "Full" };
inbox.features = inbox.markdown = inbox.reactions = inbox.allowAction = null;
inbox.features = inbox.markdown = inbox.reactions = inbox.allowAction = undefined;
show<[string, string | null]>([inbox.features, inbox.markdown]);
inbox.refreshMembers();

// -- hooks --

export function useScreen(): void {
  const open = useChat(client, "lunch", 2);
  show<readonly PendingAnswer[]>(open.pendingAnswers);
}

// -- back end --

show<Access["call"][]>(["upload", "stop_answer"]);
const api = new WukongApi();
const body: SendFileBody = { from_uid: "ann", channel_id: "lunch", channel_type: 2, payload: { caption: "Today" } };
const { url } = await api.sendFile(new File(["soup"], "menu.txt"), body, { signal: AbortSignal.timeout(1000) });
await api.fileDelete({ file: url });

const options: WebhookOptions = { toleranceS: 60 };
show<string[]>(await verifyWebhook<string[]>(["new", "old"], new Headers(), new Uint8Array(), options));
show<unknown>(await verifyWebhook("secret", { host: "a", accept: ["b"] }, "{}"));
