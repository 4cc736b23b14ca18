/** As revoked_user.py, for the JavaScript client of the release in the current directory. */
import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { pathToFileURL } from "node:url";

const { WukongClient } = await import(pathToFileURL("sdk/js/wukong-client.js"));
const [url, uid, tokenFile, way] = process.argv.slice(2);
const readToken = () => readFileSync(tokenFile, "utf8");
const client = new WukongClient({ url, uid, token: way === "function" ? readToken : readToken() });
client.on("error", () => {});
client.start();
await new Promise((resolve) => client.on("state", () => client.state === "connected" && resolve()));
console.log("connected");
for await (const text of createInterface({ input: process.stdin })) {
  const outcome = await client.chat("bob", 1).send(text).then(
    () => "sent",
    () => (client.state === "stopped" ? "refused" : "failed"),
  );
  console.log(outcome);
}
