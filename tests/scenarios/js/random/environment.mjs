/** What differs between a run in real time and one in virtual time. */

export const IS_VIRTUAL = "LOCKSTEP" in process.env;
/** Otherwise other tests share the servers, and kill nodes until the standard input ends. */
export const OWNS_SERVER = IS_VIRTUAL || "HOOK_PORT" in process.env;

export const { askOperator, hashTraffic, input, Link, listen, startHook, WebSocket } = await import(
  IS_VIRTUAL ? "./virtual/network.mjs" : "./timed.mjs"
);
