/** The link of slow_media.py. Each line of its input may add a route or cut the connections, and gets the passed bytes. */
import { createInterface } from "node:readline";
import { Link } from "../tests/scenarios/js/link.mjs";

const link = new Link(JSON.parse(process.argv[2]));
for await (const line of createInterface({ input: process.stdin })) {
  const { route, cut } = JSON.parse(line);
  if (cut) {
    link.cut();
    link.restore();
  }
  console.log(JSON.stringify({ ...link.passedBytes, url: route && (await link.route(route)) }));
}
link.close();
