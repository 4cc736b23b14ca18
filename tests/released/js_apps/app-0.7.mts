/** An app for what version 0.7 of the package has added or changed. It is only compiled, and never changes. */
import {
  type Chat,
  type ErrorCode,
  errorCode,
  type Message,
  type MutePage,
  type ReportPage,
  type UploadTarget,
  WukongClient,
} from "wukong-im-client";
import { type Access, WukongApi } from "wukong-im-client/backend";
import {
  type ChatChangeEvent,
  type MessageMenuEvent,
  type Texts,
  WukongChatElement,
  WukongInboxElement,
} from "wukong-im-client/elements";
import { createMiniProgramOptions, type MiniProgramApi } from "wukong-im-client/mini-program";
import { type ChatRow, type ChatSnapshot, type ListSnapshot, useChat, useChats } from "wukong-im-client/react";

declare function show<Value>(value: Value): void;
declare const wx: MiniProgramApi;

const form: UploadTarget = { uploadUrl: "https://a/up", url: "https://a/1", fields: { key: "1" } };
const client = new WukongClient({
  backend: "/chat",
  upload: async (file, _chat, onProgress) => {
    onProgress(0.5);
    return file.uri ?? form;
  },
});
new WukongClient({ ...createMiniProgramOptions(wx), url: "ws://a", uid: "ann", token: "secret" });
show<boolean>(client.canSendFiles);

const translations: Partial<Record<ErrorCode, string>> = { installation_changed: "Start again", own_code: "No" };
show<string | undefined>(translations[errorCode(new Error())]);

export async function moderate(chat: Chat, message: Message): Promise<void> {
  show<"operators" | "moderators" | undefined>(chat.rules.reports);
  show<[number, boolean, string | undefined]>([chat.mutedUntil, chat.hasGap, message.streamError]);
  show<{ firstSeq: number; lastSeq: number } | undefined>(chat.skipped);
  const mutes: MutePage = await chat.mutedMembers((await chat.mutedMembers()).next);
  show<{ uid: string; until: number; isByOperator: boolean }[]>(mutes.mutes);
  const reported: ReportPage = await chat.reportedMessages((await chat.reportedMessages()).next);
  show<{ message: Message; count: number }[]>(reported.reports);
  await chat.dismissReports(message);
}

// -- elements --

const inbox: WukongInboxElement = document.createElement("wukong-inbox");
show<WukongChatElement | null>(document.querySelector("wukong-chat"));
show<HTMLElement[]>([new WukongChatElement(), new WukongInboxElement()]);
const texts: Texts = { send: "Go", "error.banned": "Banned", "error.own_code": "No" };
inbox.client = client;
inbox.channel = "lunch";
inbox.channelType = 2;
inbox.texts = texts;
inbox.allowUrl = (url) => url.protocol === "https:";
inbox.renderMessage = (message) => (message.isLocked ? document.createElement("b") : undefined);
inbox.renderMessage = (message) => message.messageId;
inbox.client = inbox.channel = inbox.channelType = inbox.texts = inbox.allowUrl = inbox.renderMessage = null;
inbox.client = inbox.channel = inbox.channelType = inbox.texts = inbox.allowUrl = inbox.renderMessage = undefined;
show<[Chat | null, string | null, number]>([inbox.chat, inbox.channel, inbox.channelType]);
await inbox.showMessage({ channelId: "lunch", channelType: 2, messageSeq: 1 });
inbox.focus();
inbox.addEventListener("chatchange", (event: ChatChangeEvent) => show<Chat | null>(event.detail.chat));
document.body.addEventListener("messagemenu", (event: MessageMenuEvent) => {
  event.detail.items.push({ label: "Forward", run: () => show<Message>(event.detail.message) });
});

// -- hooks --

export function useScreen(): void {
  const list: ListSnapshot = useChats(client);
  show<[string, boolean, number]>([list.uid, list.isLoaded, list.unread]);
  show<string[]>(list.chats.map((row: ChatRow) => row.key));
  const open: ChatSnapshot = useChat(client, "lunch", 2);
  show<[Chat, readonly Message[], boolean]>([open.chat, open.messages, open.switches.archived]);
  show<boolean[]>(useChat(client, "ben").messages.map((message) => open.mayEdit(message)));
  show<string | undefined>(open.profileOf("ben").name);
}

// -- back end --

show<Access["call"][]>(["mutes", "reports", "dismiss"]);
const api = new WukongApi();
show<number>((await api.getMessageReported({ per_channel: 3, limit: 10 })).total);
show<number>((await api.purge({ all: true })).last_backup_ms);
