/** Signatures of the server's requests. tests/scenarios/js_client checks those of a real server. */
import assert from "node:assert/strict";
import { createHmac } from "node:crypto";
import { beforeEach, test } from "node:test";
import { verifyWebhook } from "../src/backend.js";

const NOW_S = 1_800_000_000;
const SECRET = "密".repeat(16);
const OTHER_SECRET = "another secret of the server";
const BODY = '[{"message_id": 2041563906834432001, "from_uid": "小明", "n": 1.5}]';
const EVENTS = [{ message_id: "2041563906834432001", from_uid: "小明", n: 1.5 }];
const REFUSED = { name: "ApiError", status: 401, code: "invalid_signature" };

function sign(timeS = NOW_S) {
  const digest = createHmac("sha256", SECRET).update(`${timeS}.abc.${BODY}`).digest("hex");
  return { "X-Wukong-Timestamp": `${timeS}`, "X-Wukong-Id": "abc", "X-Wukong-Signature": `v1=${digest}` };
}

beforeEach((context) => context.mock.method(Date, "now", () => NOW_S * 1000));

test("a signed request gives its JSON with exact ids, for each kind of headers and body", async () => {
  const lowerCase = Object.fromEntries(new Headers(sign()));
  for (const headers of [sign(), lowerCase, new Headers(sign())]) {
    for (const body of [BODY, Buffer.from(BODY), new TextEncoder().encode(` ${BODY}`).subarray(1)]) {
      assert.deepEqual(await verifyWebhook(SECRET, headers, body), EVENTS);
    }
  }
});

test("any secret of a list may have signed the request", async () => {
  assert.deepEqual(await verifyWebhook([OTHER_SECRET, SECRET], sign(), BODY), EVENTS);
  await assert.rejects(verifyWebhook([OTHER_SECRET], sign(), BODY), REFUSED);
});

test("a changed body is refused, also if its beginning has moved into the id", async () => {
  await assert.rejects(verifyWebhook(SECRET, sign(), `${BODY} `), REFUSED);
  const [beginning, rest] = BODY.split(".");
  await assert.rejects(verifyWebhook(SECRET, { ...sign(), "X-Wukong-Id": `abc.${beginning}` }, rest), REFUSED);
});

test("missing, malformed and changed headers are refused", async () => {
  for (const [name, valid] of Object.entries(sign())) {
    for (const value of [undefined, "", "签名", "v1=00", `${valid}0`, `${valid}zz`, [valid, valid], `${NOW_S + 1}`]) {
      await assert.rejects(verifyWebhook(SECRET, { ...sign(), [name]: value }, BODY), REFUSED);
    }
  }
});

test("a request's time may be five minutes from now, unless the options differ", async () => {
  for (const direction of [-1, 1]) {
    await verifyWebhook(SECRET, sign(NOW_S + direction * 300), BODY);
    const late = sign(NOW_S + direction * 301);
    await assert.rejects(verifyWebhook(SECRET, late, BODY), { ...REFUSED, message: /clocks/ });
    await verifyWebhook(SECRET, late, BODY, { toleranceS: 301 });
  }
  await assert.rejects(verifyWebhook(SECRET, sign(), BODY, { toleranceS: Number.NaN }), REFUSED);
});

test("a missing secret and a parsed body are errors of the program", async () => {
  for (const secret of [undefined, "", "short", [], [SECRET, ""]]) {
    await assert.rejects(verifyWebhook(secret, sign(), BODY), { name: "TypeError", message: /webhookSecret/ });
  }
  await assert.rejects(verifyWebhook(SECRET, sign(), EVENTS), { name: "TypeError", message: /before it is parsed/ });
});
