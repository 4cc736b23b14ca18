/** The rows of a chat's members in the order of their names, each with a menu. */
import type { Chat } from "../../wukong-client.js";
import { listMemberActions } from "../action-rules.js";
import { createBlockItems } from "../blocking.js";
import type { Context } from "../context.js";
import { drawAvatar } from "../controls.js";
import { type Child, h, type Props, RowCache, type VNode } from "../dom.js";
import { ListView } from "./list-view.js";
import type { Member, Roster } from "./roster.js";
import { describeLoading, describePresence } from "./status.js";

/** A finger leaves the screen before its click arrives. */
const RELEASE_MS = 300;

/** Adds the dot of a user who is online. The text beside the avatar says the same. */
export function drawWithPresence(avatar: VNode, isOnline: boolean | undefined): VNode {
  return h("span.portrait", { class: isOnline && "online" }, avatar);
}

export class MemberList {
  #context: Context;
  #chat: Chat;
  #roster: Roster;
  #view: ListView<Member>;
  #rows = new RowCache();
  /** The uids as they were last drawn. */
  #order: readonly string[] = [];
  /** The row under the pointer. While it is in the page, a name that arrives late moves no row. */
  #pointed: Element | null = null;
  #releaseTimer: ReturnType<typeof setTimeout> | undefined;

  constructor(context: Context, chat: Chat, roster: Roster) {
    this.#context = context;
    this.#chat = chat;
    this.#roster = roster;
    this.#view = new ListView(context, {
      area: ".panel",
      substitute: ".close",
      labels: { list: "members", earlier: "previousMembers", more: "moreMembers" },
      toKey: (member) => member.uid,
      drawRow: (member, props) => this.#drawMember(member, props),
      sort: (members) => this.#sort(members),
      onMoved: () => roster.refresh(),
      props: { onpointerdown: this.#onPointer, onpointermove: this.#onPointer, onpointerleave: this.#onPointerLeave },
    });
  }

  draw(): Child[] {
    const { list } = this.#roster;
    const { words } = this.#context;
    const loading = describeLoading(this.#context, list, words.get("loading"));
    const summary = loading || ((list.hasMore || list.hasEarlier) && words.get("membersInPages"));
    const members = this.#sort(list.items);
    this.#order = members.map((member) => member.uid);
    return [h("p.summary", { "aria-live": "polite" }, summary), this.#view.draw(list, members)];
  }

  #sort(members: readonly Member[]): Member[] {
    const byUid = new Map(members.map((member) => [member.uid, member]));
    const held = this.#pointed?.isConnected ? this.#order : [];
    const uids = new Set([...held, ...this.#context.words.sortUsers([...byUid.keys()])]);
    return [...uids].flatMap((uid) => byUid.get(uid) ?? []);
  }

  #onPointer = (event: Event): void => {
    clearTimeout(this.#releaseTimer);
    this.#pointed = (event.target as Element).closest(".member") ?? this.#pointed;
  };

  #onPointerLeave = (): void => {
    this.#releaseTimer = setTimeout(() => {
      this.#pointed = null;
      this.#context.redraw();
    }, RELEASE_MS);
  };

  #drawMember(member: Member, props: Props): VNode {
    const { client, host, words } = this.#context;
    const { uid, isModerator } = member;
    const name = words.nameUser(uid);
    const { avatar } = client.profile(uid);
    const presence = this.#roster.findPresence(uid);
    const ofMenu = [host.allowAction, client.blocked, client.supports("block")];
    return this.#rows.get(member, [words, name, avatar, presence, props.tabindex, ...ofMenu], () => {
      const title = h(
        "span.line",
        {},
        h("strong.clipped", {}, name),
        uid === client.uid && h("small.tag", {}, words.get("you")),
        isModerator && h("small.tag", {}, words.get("moderator")),
      );
      const children = [
        drawWithPresence(drawAvatar(name, avatar), presence?.isOnline),
        h("span.title", {}, title, h("small.clipped", {}, describePresence(words, presence))),
      ];
      const onclick = (event: Event) => this.#openMenu(uid, event.currentTarget as HTMLElement);
      const row =
        listMemberActions(this.#context, this.#chat, uid).length > 0
          ? h("button.row.member", { ...props, "aria-haspopup": "menu", onclick }, ...children)
          : h("div.row.member", props, ...children);
      return h("li", { key: `member ${uid}` }, row);
    });
  }

  #openMenu(uid: string, anchor: HTMLElement): void {
    const { client, words, menu, choose } = this.#context;
    const byName = {
      openChat: { label: words.get("openChat"), icon: "chat", run: () => choose?.(client.chat(uid)) },
      ...createBlockItems(this.#context, uid, anchor),
    } as const;
    const items = listMemberActions(this.#context, this.#chat, uid).map((name) => byName[name]);
    menu.open({ anchor, label: words.nameUser(uid), items });
  }
}
