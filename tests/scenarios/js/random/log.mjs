/** The lines that a failed run prints: its steps, and with TRACE=1 the traffic and storages of the devices that run in Node. */
import { WebSocket } from "./environment.mjs";

export const log = [];
const { fetch } = globalThis;

export function trace(name, text) {
  if (process.env.TRACE) {
    log.push(`  ${Math.round(performance.now())} ${name} ${text}`);
  }
}

/** Returns the globals through which a device reaches the network. They are the same without a trace, as is a replay. */
export function createNetworkGlobals(name) {
  return {
    WebSocket: class extends WebSocket {
      constructor(url) {
        super(url);
        this.on("message", (data) => trace(name, `< ${data}`));
        this.on("close", () => trace(name, "is disconnected"));
      }

      send(text) {
        trace(name, `> ${text}`);
        super.send(text);
      }
    },
    async fetch(url, request) {
      const call = url.split("/").at(-1);
      trace(name, `> ${call} ${request.body}`);
      const response = await fetch(url, request);
      trace(name, `< ${call} ${await response.clone().text()}`);
      return response;
    },
  };
}
