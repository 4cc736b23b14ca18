/** The part of the package for back ends, which hold the API's token. Never import it in a page. */
export { ApiError, WukongApi } from "./api.js";
export { createBackend, createHandler } from "./handler.js";
