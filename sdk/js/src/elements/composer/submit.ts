/** Turns a draft into messages or an edit. The field is free at once, and gets its text back after a failure. */
import { errorCode } from "../../client/error-code.js";
import type { Chat, RawContent } from "../../wukong-client.js";
import type { Context } from "../context.js";
import { indexNames, listMentioned, type Names } from "../text-model/mentions.js";
import { findWindow } from "../windows.js";
import { findCurrent, getDraft, isChanged, type NewMessage } from "./draft.js";
import { createDraftFile } from "./draft-file.js";
import type { Recording } from "./recording.js";
import { BLANK, toContent, type Writing } from "./writing.js";

function findNames({ words }: Context, { text }: Writing, uids: string[]): Names {
  return indexNames(text.includes("@") ? uids : [], (uid) => words.nameMentioned(uid));
}

/** Whether a failed message has vanished against the user's will. With the option `keepFailed`, it shows its error. */
function isLost(chat: Chat, error: unknown): boolean {
  return !["discarded", "stopped"].includes(errorCode(error)) && !chat.messages.some((each) => each.error === error);
}

/** Sends the files and the text of a chat's draft. candidates: the uids that the text can mention. */
export function sendDraft(context: Context, chat: Chat, candidates: string[]): void {
  const draft = getDraft(context.client, chat);
  draft.follow(chat);
  const message = draft.takeMessage();
  const { writing } = message;
  draft.held.push({ ...message, content: toContent(writing, findNames(context, writing, candidates)) });
  context.notices.clear();
  sendHeld(context, chat);
}

/** Sends the held messages up to the first with an unchecked file. If a file needs consent, they return to the field. */
export function sendHeld(context: Context, chat: Chat): void {
  const draft = getDraft(context.client, chat);
  for (const message of [...draft.held]) {
    if (message.files.some((each) => each.needsConsent)) {
      draft.restoreHeld();
      break;
    }
    if (message.files.some((each) => each.isChecking)) {
      break;
    }
    draft.held.shift();
    sendMessage(context, chat, message, message.content);
  }
  draft.guardHeld(findWindow(context.host));
  draft.notify();
}

function sendMessage(context: Context, chat: Chat, message: NewMessage, content: RawContent): void {
  const { writing, files, isFullSize, replyTo } = message;
  const onFailure = (error: unknown, lost: Writing) => {
    if (isLost(chat, error)) {
      getDraft(context.client, chat).restoreMessage(lost, replyTo);
      context.notices.showError(error);
    }
  };
  const mode = isFullSize ? "full" : "small";
  for (const { file, isPrepared } of files) {
    chat
      .sendFile(file, { media: isPrepared ? mode : undefined, replyTo: content.content ? undefined : replyTo })
      .catch((error) => onFailure(error, BLANK));
  }
  if (content.content) {
    chat.send(content, { replyTo }).catch((error) => onFailure(error, writing));
  }
}

/** Sends the recording of a chat's draft. A typed text stays, and so does its quote. */
export function sendRecording(context: Context, chat: Chat, recording: Recording, sound: Blob): void {
  const draft = getDraft(context.client, chat);
  draft.follow(chat);
  const { replyTo } = draft;
  draft.recording = undefined;
  if (draft.isEmpty) {
    draft.takeMessage();
  }
  const { type } = sound;
  const suffix = type === "audio/mp4" ? "m4a" : type.replace("audio/", "");
  const file = new File([sound], `${context.words.get("voiceMessage")}.${suffix}`, { type });
  context.notices.clear();
  chat.sendFile(file, { replyTo, second: recording.second }).catch((error) => {
    if (isLost(chat, error)) {
      // Unlike a file, a recording cannot be picked again.
      if (draft.recording) {
        draft.files.push(createDraftFile(file, false));
      }
      draft.recording ??= recording;
      draft.restoreMessage(BLANK, replyTo);
      context.notices.showError(error);
    }
  });
}

/** Saves the edit in a chat's draft. */
export async function saveEdit(context: Context, chat: Chat, candidates: string[]): Promise<void> {
  const draft = getDraft(context.client, chat);
  const edit = draft.takeEdit();
  if (!edit || !isChanged(edit)) {
    return;
  }
  const { message, writing } = edit;
  const names = findNames(context, writing, [...candidates, ...listMentioned(message.content)]);
  if (await context.notices.attempt(() => chat.edit(message, { ...message.content, ...toContent(writing, names) }))) {
    return;
  }
  // After a conflict the user sees the other text, so saving again is a new decision.
  const current = context.client.state === "stopped" ? undefined : findCurrent(chat, message);
  if (current) {
    draft.restoreEdit({ message: current, original: { text: current.text, picks: [] }, writing });
  }
  context.redraw();
}
