/** The part of the package for back ends, which hold the API's token. Never import it in a page. */
export { type ApiOptions, type EditMessageBody, type SendFileBody, WukongApi } from "./api.js";
export { type BackendOptions, createBackend } from "./backend/calls.js";
export { ApiError } from "./backend/errors.js";
export type { Access } from "./backend/rules.js";
export { signToken, type TokenOptions } from "./backend/tokens.js";
export { verifyWebhook, type WebhookOptions } from "./backend/webhooks.js";
export { createHandler, type Handler, type HandlerOptions } from "./handler.js";
export type * from "./routes.js";
