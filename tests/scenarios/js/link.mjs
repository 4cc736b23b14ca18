/**
 * A user's network: a TCP proxy that throttles, delays, stalls and cuts.
 *
 *     const link = new Link({ downBytesPerS: 8_000, delayMs: 200 });
 *     const client = new WukongClient({ url: await link.route("ws://127.0.0.1:5200"), … });
 *
 * The connections of all routes share the link's rates. Its fields may change at any time.
 */
import { once } from "node:events";
import { connect, createServer } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";

const PACKET_BYTES = 1_400;
/** Timers fire late. A direction makes up for this much lost time, so that it reaches its rate. */
const CATCH_UP_MS = 20;

export class Link {
  upBytesPerS = Infinity;
  downBytesPerS = Infinity;
  /** In each direction. A new connection first waits for one round trip, as for TCP's handshake. */
  delayMs = 0;
  /** The bytes that have arrived at the servers, and at the client. */
  passedBytes = { up: 0, down: 0 };
  #busyUntilMs = { up: 0, down: 0 };
  #servers = [];
  #connections = new Set();
  #isCut = false;
  #stall;
  #endStall;

  constructor(fields) {
    Object.assign(this, fields);
  }

  /** Returns the address at which the client reaches this ws or http address over the link. */
  async route(address) {
    const { hostname, port, host } = new URL(address);
    const server = createServer({ allowHalfOpen: true, noDelay: true }, (near) => this.#accept(near, hostname, port));
    this.#servers.push(server.listen(0, "127.0.0.1").unref());
    await once(server, "listening");
    return address.replace(host, `127.0.0.1:${server.address().port}`);
  }

  /** Holds all bytes back until `restore`, as in a tunnel. Neither side learns of it, nor of the other's close. */
  stall() {
    this.#stall ??= new Promise((resolve) => {
      this.#endStall = resolve;
    });
  }

  /** Resets all connections, and new ones until `restore`. Bytes that are under way are lost. */
  cut() {
    this.#isCut = true;
    for (const connection of this.#connections) {
      connection.destroy();
    }
  }

  /** Silences the present connections for good, while new ones work, as after a change from Wi-Fi to mobile data. */
  strand() {
    for (const connection of this.#connections) {
      connection.isStranded = true;
    }
  }

  /** Ends a stall or a cut. */
  restore() {
    this.#isCut = false;
    this.#endStall?.();
    this.#stall = undefined;
  }

  close() {
    this.cut();
    for (const server of this.#servers) {
      server.close();
    }
  }

  #accept(near, host, port) {
    if (this.#isCut) {
      near.destroy();
      return;
    }
    const far = connect({ host, port, allowHalfOpen: true, noDelay: true });
    const connection = {
      isStranded: false,
      endedCount: 0,
      destroy: () => {
        this.#connections.delete(connection);
        near.destroy();
        far.destroy();
      },
    };
    this.#connections.add(connection);
    void this.#relay(connection, near, far, "up", 2 * this.delayMs);
    void this.#relay(connection, far, near, "down", 0);
  }

  async #relay(connection, from, to, direction, handshakeMs) {
    let arrived = Promise.resolve();
    const deliver = (action) => {
      const dueMs = performance.now() + this.delayMs;
      arrived = arrived.then(async () => {
        await sleepUntil(dueMs);
        await this.#stall;
        if (!connection.isStranded && this.#connections.has(connection)) {
          action();
        }
      });
    };
    from.unref().on("error", () => {});
    await sleepUntil(performance.now() + handshakeMs);
    try {
      for await (const data of from.iterator({ destroyOnReturn: false })) {
        for (let start = 0; start < data.length && this.#connections.has(connection); start += PACKET_BYTES) {
          const packet = data.subarray(start, start + PACKET_BYTES);
          await this.#occupy(direction, packet.length);
          deliver(() => {
            this.passedBytes[direction] += packet.length;
            to.write(packet);
          });
        }
      }
      deliver(() => to.end(() => ++connection.endedCount === 2 && connection.destroy()));
    } catch {
      deliver(connection.destroy);
    }
  }

  /** Waits until a packet has left. Each connection queues one at a time, so they share the rate evenly. */
  async #occupy(direction, sizeBytes) {
    await this.#stall;
    const startMs = Math.max(this.#busyUntilMs[direction], performance.now() - CATCH_UP_MS);
    this.#busyUntilMs[direction] = startMs + (1000 * sizeBytes) / this[`${direction}BytesPerS`];
    await sleepUntil(this.#busyUntilMs[direction]);
  }
}

async function sleepUntil(timeMs) {
  if (timeMs > performance.now()) {
    await sleep(timeMs - performance.now());
  }
}
