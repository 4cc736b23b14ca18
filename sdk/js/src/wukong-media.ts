/** The preparation of photos, videos and sounds for sending. Only web-media.ts imports it. */
export { checkMedia, prepareMedia } from "./media/prepare.js";
