/** A back end that grants uploads, in front of a server that is older than files. */
import assert from "node:assert/strict";
import { errorCode } from "wukong-im-client";
import { scenario } from "./scenario.mjs";

scenario("a file fails with files_off, and the other grants work", ["forwarded"], async (tools) => {
  const { ann, ben, logIn, teamOf } = tools;
  const client = await logIn(ann);
  const code = await teamOf(client)
    .sendFile(new File(["bytes"], "a.txt"))
    .catch(errorCode);
  await client.block(ben);
  assert.deepEqual([client.canSendFiles, code, client.blocked], [false, "files_off", [ben]]);
});
