/** An app for what version 0.15 of the package has added or changed. It is only compiled, and never changes. */
import { type RevokeBody, WukongApi } from "wukong-im-client/backend";
import type { Action, AnyAction, Texts } from "wukong-im-client/elements";

const lostPhone: RevokeBody = { uid: "ann" };
await new WukongApi().userRevokeTokens(lostPhone);

const chat = document.createElement("wukong-chat");
chat.features = "search delete";
chat.allowAction = (action: AnyAction) => action.name !== "deleteChat";
export const widen = (action: Action): AnyAction => action;
export const texts: Partial<Texts> = { deleteChat: "Remove", "error.chat_changed": "A new message has arrived." };
