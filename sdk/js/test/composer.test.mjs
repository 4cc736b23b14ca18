/** The message field: its keys, its mentions and its draft. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { LIVE_TYPES } from "../src/client/channel.js";
import { Composer } from "../src/elements/composer/composer.js";
import { Draft, isChanged } from "../src/elements/composer/draft.js";
import { decideKey } from "../src/elements/composer/keys.js";
import {
  BLANK,
  followInput,
  joinWritings,
  replaceSpan,
  toContent,
  writeMention,
} from "../src/elements/composer/writing.js";
import { isForField } from "../src/elements/controls.js";
import { indexNames, readRanges } from "../src/elements/text-model/mentions.js";
import { setGlobal } from "./exact-clock.mjs";
import { chatWith, createContext, findNodes, messageAt } from "./shown-chat.mjs";

const NAMES = { ann: "Ann", ren: "Ren", wang: "王伟", wei: "王伟", li: "李明", "@": "all" };
const KNOWN = indexNames(Object.keys(NAMES), (uid) => NAMES[uid]);

/** Returns the event for a key such as "ctrl+Enter". */
function toPress(keys) {
  const [key, ...modifiers] = keys.split("+").reverse();
  return { key, ...Object.fromEntries(modifiers.map((name) => [`${name}Key`, true])) };
}

const write = (text) => ({ text, picks: [] });
const pick = (writing, uid) =>
  replaceSpan(writing, { offset: writing.text.length, length: 0 }, writeMention(uid, NAMES[uid]));
/** Follows the field to a text in which "|" is the caret. */
const change = (writing, text) => followInput(writing, text.replace("|", ""), text.indexOf("|"));

/** Returns the mentions as a receiver reads them. */
function listSent(writing, names = new Map()) {
  const content = JSON.parse(JSON.stringify(toContent(writing, names)));
  return readRanges(content.content, content).map(({ uid, offset }) => `${uid} ${offset}`);
}

test("each key has its action, by the state of the field", () => {
  const keys = [
    "Enter",
    "shift+Enter",
    "ctrl+Enter",
    "meta+Enter",
    "Escape",
    "ArrowUp",
    "ArrowDown",
    "Tab",
    "shift+Tab",
    "a",
  ];
  const list = "closeSuggestions previousSuggestion nextSuggestion pick - -";
  const table = [
    [{}, "send - send send - editLast - - - -"],
    [{ hasText: true }, "send - send send - - - - - -"],
    [{ hasSubject: true }, "send - send send cancel - - - - -"],
    [{ hasText: true, isTouchScreen: true }, "- - send send - - - - - -"],
    [{ suggestion: "weak" }, `send - send send ${list}`],
    [{ suggestion: "weak", isTouchScreen: true }, `- - send send ${list}`],
    [{ suggestion: "partial", hasSubject: true }, `pick - pick pick ${list}`],
    [{ suggestion: "complete" }, `pickAndSend - pickAndSend pickAndSend ${list}`],
    [{ suggestion: "complete", isTouchScreen: true }, `pick - pickAndSend pickAndSend ${list}`],
  ];
  for (const [field, actions] of table) {
    assert.equal(keys.map((key) => decideKey(toPress(key), field) ?? "-").join(" "), actions, JSON.stringify(field));
  }
});

test("no key has an action during Chinese input, also in Safari", () => {
  for (const sign of [{ isComposing: true }, { keyCode: 229 }]) {
    for (const field of [{}, { hasSubject: true }, { suggestion: "complete" }]) {
      for (const key of ["Enter", "Escape", "ArrowUp", "Tab"]) {
        assert.equal(decideKey({ key, ...sign }, field), undefined);
      }
    }
    assert.ok(isForField({ key: "Escape", ...sign }));
  }
});

test("a field keeps the keys that write or move, and leaves the others to the page", () => {
  const kept = [
    "j",
    " ",
    "shift+?",
    "é",
    "😀",
    "Backspace",
    "Enter",
    "ArrowLeft",
    "ctrl+Home",
    "meta+z",
    "ctrl+alt+@",
    "alt+ø",
  ];
  const left = ["Escape", "Tab", "F6", "Shift", "ctrl+k", "meta+s"];
  assert.deepEqual(
    [...kept, ...left].filter((keys) => isForField(toPress(keys))),
    kept,
  );
});

test("a picked mention is sent as a range in the trimmed text, beside the uids", () => {
  const writing = pick(pick(pick(pick(write(" \n😀"), "wei"), "wang"), "@"), "wei");
  assert.deepEqual(toContent(writing, KNOWN), {
    type: 1,
    content: "😀@王伟 @王伟 @all @王伟",
    mention: {
      all: 1,
      uids: ["wei", "wang"],
      ranges: [
        { uid: "wei", offset: 2, length: 3 },
        { uid: "wang", offset: 6, length: 3 },
        { offset: 10, length: 4 },
        { uid: "wei", offset: 15, length: 3 },
      ],
    },
  });
  assert.equal(toContent(write("a@b"), KNOWN).mention, undefined);
  assert.deepEqual(listSent(writeMention("odd", " A\nB ")), ["odd 0"]);
});

test("code keeps the indentation of its first line, and other white space around a text goes", () => {
  const sent = {
    "  if (a) {\n    b();\n  }\n": "  if (a) {\n    b();\n  }",
    " \n\n\tone\n\ttwo \n": "\tone\n\ttwo",
    "\u00a0\u00a0one\ntwo": "\u00a0\u00a0one\ntwo",
    "    return 1\n": "    return 1",
    "\treturn 1": "\treturn 1",
    "    \n  hello \n": "hello",
    "\t    ": "",
  };
  for (const [text, content] of Object.entries(sent)) {
    assert.equal(toContent(write(text), KNOWN).content, content);
  }
  assert.deepEqual(listSent(pick(pick(write("\n \n    # "), "wei"), "wang")), ["wei 6", "wang 10"]);
});

test("a pick moves with the text before it, and ends when its name changes", () => {
  const both = pick(pick(BLANK, "wang"), "wei");
  const changes = {
    "hi |@王伟 @王伟 ": ["wang 3", "wei 7"],
    "@|@王伟 @王伟 ": ["wang 1", "wei 5"],
    "@王伟，|@王伟 ": ["wang 0", "wei 4"],
    "@王伟 @王伟 来|": ["wang 0", "wei 4"],
    "|@王伟 ": ["wei 0"],
    "@王伟 |": ["wang 0"],
    "@王小|伟 @王伟 ": ["wei 5"],
    "@王伟 @王| ": ["wang 0"],
    "new|": [],
  };
  for (const [text, mentions] of Object.entries(changes)) {
    const writing = change(both, text);
    assert.deepEqual([writing.text, listSent(writing)], [text.replace("|", ""), mentions]);
  }
  assert.deepEqual(listSent(change(change(pick(BLANK, "ren"), "@Ren|"), "@Renée|"), KNOWN), []);
  assert.deepEqual(listSent(joinWritings(pick(BLANK, "ann"), pick(BLANK, "ren"))), ["ann 0", "ren 6"]);
});

test("a picked name that the writer extends to another user's alerts that user", () => {
  const names = indexNames(["ann", "lee"], (uid) => ({ ann: "Ann", lee: "Ann Lee" })[uid]);
  const picked = pick(write(""), "ann");
  assert.deepEqual(listSent(change(picked, "@Ann Lee hi|"), names), ["lee 0"]);
  assert.deepEqual(listSent(change(picked, "@Ann Leeds is far|"), names), ["ann 0"]);
});

test("a typed name is a mention only if it is whole and belongs to one user", () => {
  const typed = {
    "@ann, @REN你好 @李明 @wei": ["ann 0", "ren 6", "li 13", "wei 17"],
    "@所有人开会": ["@ 0"],
    "@Renée @王伟 @李明华 @allen ann@ren https://a.example/@ann": [],
  };
  for (const [text, mentions] of Object.entries(typed)) {
    assert.deepEqual(listSent(write(text), KNOWN), mentions);
  }
  assert.equal(toContent(write("@ann ".repeat(200)), KNOWN).mention.ranges.length, 100);
});

const [FIRST, SECOND, QUESTION] = [1, 2, 3].map((seq) => ({
  messageId: `${seq}`,
  messageSeq: seq,
  text: `text ${seq}`,
}));

function correct(draft, message, text) {
  draft.beginEdit(message, write(message.text));
  draft.writing = write(text);
}

test("a reply waits with its quote during an edit", () => {
  for (const end of ["takeEdit", "cancel"]) {
    const draft = new Draft();
    draft.beginReply(QUESTION);
    draft.writing = pick(BLANK, "ann");
    correct(draft, FIRST, "better");
    draft[end]();
    assert.deepEqual(draft.takeMessage(), {
      writing: pick(BLANK, "ann"),
      files: [],
      isFullSize: false,
      replyTo: QUESTION,
    });
    assert.deepEqual([draft.isEmpty, draft.editing, draft.replyTo], [true, undefined, undefined]);
  }
});

test("a correction waits during a reply or another edit, and then returns", () => {
  const interruptions = [
    [(draft) => draft.beginReply(QUESTION), (draft) => draft.takeMessage()],
    [(draft) => draft.beginReply(QUESTION), (draft) => draft.cancel()],
    [(draft) => draft.beginReply(QUESTION), (draft) => draft.beginEdit(FIRST, write(FIRST.text))],
    [(draft) => correct(draft, SECOND, "other"), (draft) => draft.takeEdit()],
  ];
  for (const [begin, end] of interruptions) {
    const draft = new Draft();
    correct(draft, FIRST, "better");
    begin(draft);
    assert.notEqual(draft.editing?.message, FIRST);
    end(draft);
    assert.deepEqual([draft.editing.message, draft.writing.text], [FIRST, "better"]);
    draft.cancel();
    assert.equal(draft.editing, undefined);
  }
});

test("a waiting correction ends if nothing was changed, its message is recalled, or the user logs out", () => {
  const recalled = { isLoaded: true, messages: [{ ...FIRST, isRemoved: true }, QUESTION] };
  const endings = [
    [`${FIRST.text} `, () => {}],
    ["better", (draft) => draft.follow(recalled)],
    ["better", (draft) => draft.clear()],
  ];
  for (const [text, end] of endings) {
    const draft = new Draft();
    correct(draft, FIRST, text);
    draft.beginReply(QUESTION);
    end(draft);
    draft.cancel();
    assert.equal(draft.editing, undefined);
  }
  assert.ok(isChanged({ original: pick(BLANK, "wang"), writing: pick(BLANK, "wei") }));
});

test("a failed message or edit returns without replacing what the user has begun since", () => {
  const draft = new Draft();
  draft.restoreMessage(write("lost"), QUESTION);
  draft.restoreMessage(write("too"), SECOND);
  assert.deepEqual([draft.writing.text, draft.replyTo], ["lost\ntoo", QUESTION]);
  draft.clear();
  correct(draft, SECOND, "other");
  draft.restoreEdit({ message: FIRST, original: BLANK, writing: write("refused") });
  assert.deepEqual([draft.takeEdit().writing.text, draft.writing.text], ["other", "refused"]);
});

test("typing is sent for a new message or a reply, but not for an edit, an empty field or a large chat", (t) => {
  setGlobal(t, "matchMedia", () => ({ matches: false }));
  const message = messageAt(1, { fromUid: "ann" });
  const sendsTyping = ({ value = "a", subject, ...fields }) => {
    const context = { ...createContext(), focus() {} };
    Object.assign(context.client, { on() {}, drafts: { listen() {} } });
    const sendTyping = t.mock.fn();
    const chat = chatWith([message], { mayPost: true, memberCount: 100, sendTyping, ...fields });
    const composer = new Composer(context, chat, () => {});
    if (subject) {
      composer.begin(subject);
    }
    const [field] = findNodes(composer.draw(), "textarea");
    field.props.oninput({ target: { value, selectionStart: value.length, selectionEnd: value.length } });
    return sendTyping.mock.callCount() > 0;
  };
  assert.equal(sendsTyping({}), true);
  assert.equal(sendsTyping({ subject: { replyTo: message } }), true);
  assert.equal(sendsTyping({ subject: { edited: message } }), false);
  assert.equal(sendsTyping({ value: "" }), false);
  assert.equal(sendsTyping({ memberCount: 101 }), false);
  assert.equal(sendsTyping({ type: LIVE_TYPES[0] }), false);
});
