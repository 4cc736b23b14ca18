/** A page with a whole element, whose client is that of chat-world.mjs. Tests use it as the user "ann" would. */
import assert from "node:assert/strict";
import { document, ROW_PX, window } from "./page-window.mjs";
import "../src/elements.js";
import { chatTest } from "./chat-world.mjs";
import { setGlobal } from "./exact-clock.mjs";

export const GRANTS = [
  ...["sync", "history", "changes", "messages", "pins", "read", "unread", "set_chat", "blocked", "block", "unblock"],
  ...["edit", "recall", "react", "pin", "unpin", "report", "search", "members", "presence"],
];
const NAMES = { ann: "Ann", bob: "Bob", cora: "Cora", dan: "Dan", dan2: "Dan", team: "Team" };
/** Long enough for a call and the frames after it. */
const REACTION_MS = 500;

/** Returns the texts in a node with spaces between them, and without the marks that isolate their directions. */
function readText(node) {
  const text = node.data ?? [...node.childNodes].map(readText).join(" ");
  return text
    .replace(/[\u2066-\u2069]/g, "")
    .replace(/\s+/g, " ")
    .trim();
}

const readLabel = (node) => node.getAttribute("aria-label") ?? readText(node);

class Page {
  isTouchScreen = false;
  /** The messages of the errors that the app's functions have thrown. */
  appErrors = [];
  #world;

  constructor(world) {
    this.#world = world;
  }

  /** Starts a client, and adds an element with these properties. By default it shows the group "team". grants: further calls. */
  async open({ tag = "wukong-chat", options, grants = [], ...properties } = {}) {
    const profiles = async (ids) => Object.fromEntries(ids.map((id) => [id, { name: NAMES[id] }]));
    ({ client: this.client, chat: this.chat } = await this.#world.start({ profiles, ...options }));
    await this.grant([...GRANTS, ...grants]);
    this.element = document.createElement(tag);
    Object.assign(this.element, { client: this.client, channel: "team", channelType: 2 }, properties);
    document.body.append(this.element);
    await this.#world.pass();
  }

  settle() {
    return this.#world.pass(REACTION_MS);
  }

  grant(calls) {
    this.#world.pushEvent("message_updates.ready", { enabled: true, calls });
    return this.settle();
  }

  set(properties) {
    Object.assign(this.element, properties);
    return this.settle();
  }

  /** Changes a chat's entry on the server, and lets the client read it. */
  changeEntry(group, fields) {
    return this.#world.whileDisconnected(() => Object.assign(group.state, fields));
  }

  findAll(selector, within = this.element.shadowRoot) {
    return [...within.querySelectorAll(selector)];
  }

  find(selector, within) {
    return this.findAll(selector, within)[0] ?? assert.fail(`the element has no ${selector}`);
  }

  read(selector, within) {
    return this.findAll(selector, within).map(readText);
  }

  readLabels(selector) {
    return this.findAll(selector).map(readLabel);
  }

  findMessage(text) {
    const message = this.findAll(".message").find((each) => this.read(".words", each)[0] === text);
    return message ?? assert.fail(`no message says ${text}`);
  }

  /** The texts of the messages that are on the screen. */
  get screen() {
    const { scrollTop, clientHeight } = this.find(".log");
    return this.read(".words").slice(Math.ceil(scrollTop / ROW_PX), (scrollTop + clientHeight) / ROW_PX);
  }

  get focused() {
    return this.element.shadowRoot.activeElement;
  }

  get focusedLabel() {
    return this.focused && readLabel(this.focused);
  }

  /** Returns the bodies of the calls with this name. */
  listCalls(name) {
    return this.#world.calls.filter((each) => each.name === name);
  }

  /** Clicks a node, or the last button with this label, which is that of a menu if one is open. */
  click(target, within) {
    const findButton = () => this.findAll("button", within).findLast((each) => readLabel(each) === target);
    const node = typeof target === "string" ? (findButton() ?? assert.fail(`no button says ${target}`)) : target;
    node.focus();
    node.click();
    return this.settle();
  }

  /** Opens the menu of the message with this text, and clicks these items. */
  async useMenu(text, ...labels) {
    await this.click("Message actions", this.findMessage(text));
    for (const label of labels) {
      await this.click(label, this.find(".menu"));
    }
  }

  /** Sends an event with these fields. Resolves to whether the element has prevented the browser's own action. */
  async fire(node, type, fields) {
    const event = Object.assign(new window.Event(type, { bubbles: true, composed: true, cancelable: true }), fields);
    node.dispatchEvent(event);
    await this.settle();
    return event.defaultPrevented;
  }

  press(key, fields) {
    return this.fire(this.focused, "keydown", { key, ...fields });
  }

  /** Adds a text at the end of a field. */
  type(text, selector = "textarea", fields = {}) {
    const field = this.find(selector);
    field.focus();
    field.value += text;
    field.setSelectionRange(field.value.length, field.value.length);
    return this.fire(field, "input", fields);
  }

  /** Scrolls a list until this many rows are above the screen. */
  scroll(selector, rowsCount) {
    this.find(selector).scrollTop = rowsCount * ROW_PX;
    return this.#world.pass();
  }
}

/** Defines a test that gets an empty page before the arguments of `chatTest`. It must leave no `page.appErrors`. */
export function pageTest(title, body) {
  chatTest(title, async (world, team, context) => {
    const page = new Page(world);
    context.mock.method(performance, "now", () => Date.now());
    setGlobal(context, "matchMedia", () => ({ matches: page.isTouchScreen }));
    setGlobal(context, "reportError", (error) => page.appErrors.push(error.message));
    try {
      await body(page, world, team, context);
      assert.deepEqual(page.appErrors, []);
    } finally {
      document.body.replaceChildren();
      document.body.removeAttribute("lang");
      await world.stop();
      window.sessionStorage.clear();
    }
  });
}

/** Stores messages of "bob" whose texts are their seqs, and which the user has read. */
export function fillRead(group, count) {
  const rows = group.fill(count);
  group.state.read_seq = group.rows.length;
  return rows;
}

/** Adds the user's chat of two with this user. */
export function addPerson(world, uid) {
  const chat = world.group(uid);
  chat.fields.channel_type = 1;
  chat.state.members = undefined;
  return chat;
}
