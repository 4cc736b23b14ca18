/** The users and chats of a run. */
import { GROUP, PERSON, THREAD } from "wukong-im-client";
import { api } from "../setup.mjs";
import { GRANTS } from "../ways.mjs";

/** These users have devices. The back end writes for the others. */
export const USERS = ["ada", "bo"];
export const OTHERS = ["robot", "troll"];
/** A chat is named by its type and id. This one keeps its members and its history. */
export const STEADY = `${GROUP}:steady`;
export const CHANGING_GROUPS = [`${GROUP}:red`, `${GROUP}:blue`];
/** A live room has members like a group, but no entry in their lists. */
export const LIVE_ROOM = "9:show";
export const GROUPS = [STEADY, ...CHANGING_GROUPS, LIVE_ROOM];

export const partnerOf = (uid) => USERS.find((each) => each !== uid);
export const chatsOf = (uid) => [...GROUPS, `${PERSON}:${partnerOf(uid)}`, `${PERSON}:robot`];
/** By user, the uids of the strangers who have begun a chat with them during the run. */
export const strangers = Object.fromEntries(USERS.map((uid) => [uid, new Set()]));
export const allChatsOf = (uid) => [...chatsOf(uid), ...[...strangers[uid]].map((each) => `${PERSON}:${each}`)];

/** By the stored id of a chat, the ids of the roots that steps have chosen. A thread is named `CHAT/ROOT`. */
export const roots = new Map();
const rootsOf = (chat, uid) => roots.get(toStoredFields(chat, uid).channel_id) ?? [];
export const threadsOf = (uid, chats = allChatsOf(uid)) =>
  chats.flatMap((chat) => rootsOf(chat, uid).map((rootId) => `${chat}/${rootId}`));
export const withThreads = (uid, chats) => [...chats, ...threadsOf(uid, chats)];
/** Returns a thread's chat, and any other chat as it is. */
export const homeOf = (chat) => chat.split("/")[0];
export const rootIdOf = (chat) => chat.split("/")[1];
export const isInGroup = (chat) => GROUPS.includes(homeOf(chat));

export function addThread(chat, uid, rootId) {
  roots.set(toStoredFields(chat, uid).channel_id, [...new Set([...rootsOf(chat, uid), rootId])]);
  return `${chat}/${rootId}`;
}

/** Makes a user's call through the API. */
export const call = (uid, name, body = {}) => api.userCall({ uid, call: name, body, grants: GRANTS }, { raw: true });

export function toFields(chat) {
  const [type, id, rootId] = chat.split(/[:/]/);
  return { channel_id: id, channel_type: Number(type), ...(rootId && { thread_root_message_id: rootId }) };
}

/** Names a thread by its own id, instead of its chat and its root. */
export function withThreadId({ thread_root_message_id: rootId, ...fields }) {
  const name = Buffer.from(fields.channel_id).toString("base64url");
  return rootId
    ? { ...fields, channel_id: `t1/${fields.channel_type}/${rootId}/${name}`, channel_type: THREAD }
    : fields;
}

/** Returns the name of the chat or thread that an event has. */
export function toChat(channelId, channelType) {
  const [, type, rootId, name] = channelId.split("/");
  return channelType === THREAD ? `${type}:${Buffer.from(name, "base64url")}/${rootId}` : `${channelType}:${channelId}`;
}

/** Returns the fields by which operators name a user's chat. */
export function toStoredFields(chat, uid) {
  const fields = toFields(chat);
  return withThreadId(isInGroup(chat) ? fields : { ...fields, channel_id: [uid, fields.channel_id].sort().join("@") });
}

/** A group may begin with several pages of history. */
export async function createGroups(dice) {
  for (const chat of GROUPS) {
    await api.channel({ ...toFields(chat), subscribers: [...USERS, ...OTHERS] });
    const post = (_, index) =>
      api.messageSend({ ...toFields(chat), from_uid: dice.pick(OTHERS), payload: `old ${index}` });
    await Promise.all(Array.from({ length: dice.pick([0, 3, 25]) }, post));
  }
}
