/** The preparation of photos, videos and sounds for sending. Only web-media.ts imports it. */
import { hasPosition } from "./media/position.js";
import { checkMedia, prepareMedia } from "./media/prepare.js";

export { checkMedia, hasPosition, prepareMedia };

// A script element, with which web-media.ts may load this file, gives no access to the exports.
Object.assign(globalThis, { [Symbol.for("wukong-media")]: { checkMedia, hasPosition, prepareMedia } });
