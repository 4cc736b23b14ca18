/** Files in the draft of a whole element: their preparation, the question about a position, and the server's limits. */
import assert from "node:assert/strict";
import { setImmediate } from "node:timers/promises";
import { pageTest } from "./page-world.mjs";

const LIMIT_BYTES = 1024 * 1024;
const QUESTION = "raw.tif may reveal where it was taken. Leave out Send anyway";

/** Returns a JPEG of 4,000 by 3,000 pixels with the right segments, whose pixels are zeros. */
function createPhoto(name, sizeBytes = 400_000) {
  const head = Buffer.from("ffd8" + "ffc0000b080bb80fa001011100" + "ffda0008010100003f00", "hex");
  return new File([head, new Uint8Array(sizeBytes), Buffer.from("ffd9", "hex")], name, { type: "image/jpeg" });
}

const createRaw = () => new File(["II*\0", new Uint8Array(400)], "raw.tif", { type: "image/tiff" });
const createZip = (name, sizeBytes) => new File([new Uint8Array(sizeBytes)], name, { type: "application/zip" });

/** Lets each read of the file wait. Returns a function that ends this. */
function holdReads(file) {
  const { promise, resolve } = createGate();
  const slice = file.slice.bind(file);
  file.slice = (...range) => ({ arrayBuffer: () => promise.then(() => slice(...range).arrayBuffer()) });
  return () => {
    delete file.slice;
    resolve();
  };
}

function createGate() {
  const gate = {};
  gate.promise = new Promise((resolve) => Object.assign(gate, { resolve }));
  return gate;
}

/** Defines a test whose server stores files. `queued` lists what the element gives to the chat. */
function draftTest(title, body, properties) {
  pageTest(title, async (page, world, team, context) => {
    world.files = { url: "https://chat.example/wukong-files/", max_bytes: LIMIT_BYTES, can_upload: true };
    await page.open({ options: { keepFailed: true }, ...properties });
    const queued = [];
    const sendFile = context.mock.method(page.chat, "sendFile", async ({ name }, { media }) => {
      queued.push(`${name} ${media}`);
    });
    const send = context.mock.method(page.chat, "send", async ({ content }) => queued.push(content));
    // Node reads a file outside the test's clock.
    const waitForChecks = async () => {
      for (let count = 0; count < 200; count++) {
        await setImmediate();
      }
      await page.settle();
    };
    const drop = async (...files) => {
      await page.fire(page.find(".conversation"), "drop", { dataTransfer: { files } });
      await waitForChecks();
    };
    const say = (text) => page.type(text).then(() => page.press("Enter"));
    const useRealChat = () => [sendFile, send].map((each) => each.mock.restore());
    await body({ page, world, team, queued, drop, say, waitForChecks, useRealChat });
  });
}

draftTest("photos shrink by default, and only a large one has the switch", async (test) => {
  const { page, queued, drop, say } = test;
  await drop(createPhoto("icon.jpg", 1000), createZip("a.zip", 10));
  assert.deepEqual(page.read('[role="switch"]'), []);
  await say("");
  await drop(createPhoto("full.jpg"));
  await page.click("Full size");
  assert.equal(page.focused.getAttribute("aria-checked"), "true");
  await say("");
  await drop(createPhoto("next.jpg"));
  await say("");
  assert.deepEqual(queued, ["icon.jpg small", "a.zip small", "full.jpg full", "next.jpg small"]);
});

draftTest("a picked, pasted or dropped file that may keep its position needs consent", async (test) => {
  const { page, queued, drop, say, waitForChecks } = test;
  const pick = (file) => page.fire(Object.assign(page.find(".attach input"), { files: [file] }), "change");
  const paste = (file) => page.fire(page.find("textarea"), "paste", { clipboardData: { types: [], files: [file] } });
  for (const add of [pick, paste, drop]) {
    await add(createRaw());
    await waitForChecks();
    await say("");
    await page.press("Enter");
    assert.deepEqual([queued, page.read(".consent"), page.focused.className], [[], [QUESTION], "consent"]);
    await page.click("Leave out");
    assert.deepEqual(page.read(".files li, .consent"), []);
  }
  await drop(createRaw(), createPhoto("a.jpg"));
  await page.type("look");
  await page.click("Send anyway");
  assert.deepEqual([queued, page.read(".consent")], [["raw.tif small", "a.jpg small", "look"], []]);
});

/** Uses the real outbox. Returns a function that lists its messages with their states. */
function watchOutbox({ page, world, useRealChat }) {
  useRealChat();
  world.answers.upload = () => new Promise(() => {});
  return () => page.chat.messages.map(({ content, state }) => `${content.name ?? content.content} ${state}`);
}

draftTest("messages wait in the outbox for a check, also while another chat is open", async (test) => {
  const { page, world, team, drop, say, waitForChecks } = test;
  const listOutbox = watchOutbox(test);
  world.group("other");
  const zip = createZip("a.zip", 10);
  const release = holdReads(zip);
  await drop(zip);
  await say("first");
  await drop(createZip("b.zip", 10));
  await say("second");
  assert.deepEqual(listOutbox(), ["a.zip sending", "first sending", "b.zip sending", "second sending"]);
  assert.deepEqual([page.listCalls("upload"), team.rows], [[], []]);
  assert.deepEqual(page.read(".checking"), ["Not sent yet: checking the files…"]);
  await page.set({ channel: "other" });
  release();
  await waitForChecks();
  assert.equal(page.listCalls("upload").length, 1);
  await page.set({ channel: "team" });
  assert.deepEqual(page.read(".checking"), []);
});

draftTest(
  "messages stay in the outbox after a check has timed out, and the user sees that from another chat",
  async (test) => {
    const { page, world, drop, say, waitForChecks } = test;
    const listOutbox = watchOutbox(test);
    world.group("other");
    const raw = createRaw();
    const release = holdReads(raw);
    await drop(raw);
    await say("look");
    await page.set({ channel: "other" });
    await world.pass(15_000);
    assert.deepEqual(listOutbox(), ["raw.tif sending", "look sending"]);
    assert.match(page.read(".row").join(), /Not sent: look/);
    release();
    await waitForChecks();
    assert.deepEqual([listOutbox().sort(), page.listCalls("upload")], [["look sent", "raw.tif failed"], []]);
    assert.match(page.read(".problem").join(), /held back/);
  },
  { tag: "wukong-inbox" },
);

draftTest(
  "without keepFailed, a file that was sent during its check returns to the field for consent",
  async (test) => {
    const { page, drop, say, waitForChecks } = test;
    const listOutbox = watchOutbox(test);
    const raw = createRaw();
    const release = holdReads(raw);
    await drop(raw);
    await say("look");
    release();
    await waitForChecks();
    assert.deepEqual([listOutbox(), page.read(".consent"), page.listCalls("upload")], [["look sent"], [QUESTION], []]);
    await page.click("Send anyway");
    await waitForChecks();
    assert.equal(page.listCalls("upload").length, 1);
  },
  { options: {} },
);

draftTest("a file that is cancelled during its check lets its text go, and neither returns", async (test) => {
  const { page, drop, say, waitForChecks } = test;
  const listOutbox = watchOutbox(test);
  const raw = createRaw();
  const release = holdReads(raw);
  await drop(raw);
  await say("look");
  await page.click("Cancel");
  assert.deepEqual(page.read(".checking"), []);
  release();
  await waitForChecks();
  assert.deepEqual([listOutbox(), page.read(".files li"), page.find("textarea").value], [["look sent"], [], ""]);
});

draftTest("the draft refuses a file above the limit, unless it will shrink", async ({ page, queued, drop, say }) => {
  const limit = "The maximum file size is 1 MB.";
  await drop(createPhoto("a.jpg", LIMIT_BYTES), createZip("b.zip", LIMIT_BYTES + 1), createZip("c.zip", LIMIT_BYTES));
  assert.deepEqual(page.read(".files li, .problem"), ["a.jpg", "c.zip", `b.zip is too large. ${limit}`]);
  await page.click("Full size");
  assert.deepEqual(page.read('.problem, [aria-checked="false"]'), ["Full size", `a.jpg is too large. ${limit}`]);
  await say("");
  await drop(createZip("d.zip", LIMIT_BYTES + 1), createZip("e.zip", LIMIT_BYTES + 1));
  assert.deepEqual(page.read(".files li, .problem"), [`d.zip, e.zip are too large. ${limit}`]);
  assert.deepEqual(queued, ["a.jpg small", "c.zip small"]);
});

draftTest("a failed file names the limit, and offers Retry only when that can help", async (test) => {
  const { page, world, useRealChat, waitForChecks } = test;
  useRealChat();
  const fail = async (sizeBytes, code, data) => {
    page.chat.discard(page.chat.messages[0] ?? {});
    world.answers.upload = () => Promise.reject({ code, message: "no", data });
    page.chat.sendFile(createZip("a.zip", sizeBytes));
    await page.settle();
    await waitForChecks();
    return page.read(".outcome.bad")[0];
  };
  const announce = (fields) => world.whileDisconnected(() => Object.assign(world.files, fields));
  for (const [max_bytes, text] of [
    [LIMIT_BYTES, "1 MB"],
    [16_000_000, "16 MB"],
    [1_299, "1.2 kB"],
  ]) {
    await announce({ max_bytes });
    const reason = `The message or file is too large. The maximum file size is ${text}.`;
    assert.equal(await fail(max_bytes + 1), `Not sent: ${reason} Discard`);
  }
  assert.match(await fail(1, 404, { code: "unknown_call" }), /here\. Discard$/);
  assert.match(await fail(1, 413, { code: "too_large" }), /too large\. Discard$/);
  assert.match(await fail(1, 507, { code: "store_full" }), /later\. Retry Discard$/);
  assert.match(await fail(1, 429, { code: "daily_limit", retry_after_ms: 100_000 }), /tomorrow\. Retry Discard$/);
  await announce({ can_upload: false });
  assert.match(await fail(1), /here\. Discard$/);
  await announce({ can_upload: true });
  await page.settle();
  assert.deepEqual(page.read(".outcome.bad button"), ["Retry", "Discard"]);
});
