/** Verifies the requests in REQUESTS, which a real server has signed, behind Express. */
import assert from "node:assert/strict";
import express from "express";
import { verifyWebhook } from "wukong-im-client/backend";
import { listen } from "./setup.mjs";

const app = express().post("/", express.raw({ type: "application/json" }), (request, response, next) => {
  verifyWebhook(process.env.WUKONG_SECRET, request.headers, request.body).then((body) => response.json(body), next);
});
const url = await listen(app);
for (const { headers, body, expected } of JSON.parse(process.env.REQUESTS)) {
  const answer = await fetch(url, { method: "POST", headers, body });
  assert.deepEqual(await answer.json(), expected);
  const forged = await fetch(url, { method: "POST", headers, body: "{}" });
  assert.equal(forged.status, 401);
}
