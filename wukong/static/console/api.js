// Requests to the server, with paths of the manager's port, which a proxy may serve below another path. The browser adds the
// cookie of the login.

export class ApiError extends Error {
  /** incomplete: a search has failed because its index still lacks messages. */
  constructor(status, text, incomplete = false) {
    super(text);
    this.status = status;
    this.incomplete = incomplete;
  }
}

/** Who is logged in. A moderator can open no page but Moderation, so pages show them no links and no details. */
export const viewer = { isModerator: false };

let onLoggedOut = () => {};

export function setLogoutHandler(callback) {
  onLoggedOut = callback;
}

async function call(method, path, body, onHint) {
  const headers = { "X-Wukong-Console": "1" };
  if (body !== undefined) headers["Content-Type"] = "application/json";
  let answer;
  let text;
  try {
    answer = await fetch(`..${path}`, { method, headers, body: body === undefined ? undefined : JSON.stringify(body) });
    text = await answer.text();
  } catch {
    throw new ApiError(0, "The node is not responding");
  }
  let value = null;
  try {
    value = text ? JSON.parse(text) : null;
  } catch {
    value = text;
  }
  if (!answer.ok) {
    if (answer.status === 401 && (!path.startsWith("/web/") || path.startsWith("/web/message/"))) onLoggedOut();
    throw new ApiError(answer.status, (value && (value.msg || value.error)) || `HTTP ${answer.status}`, value?.incomplete);
  }
  if (value && typeof value.status === "number" && value.status !== 200 && !("nodes" in value)) {
    throw new ApiError(value.status, value.msg || `status ${value.status}`);
  }
  onHint?.(answer.headers.get("X-Wukong-Hint") ?? "");
  return value;
}

function withQuery(path, query = {}) {
  const filled = Object.entries(query).filter(([, value]) => value || value === 0);
  return filled.length ? `${path}?${new URLSearchParams(filled)}` : path;
}

export const get = (path, query) => call("GET", withQuery(path, query));
/** URL of a reported message's file. It has only the id, so the browser never loads an address that a user wrote. */
export const reportedFileUrl = (id, messageKey) => `..${withQuery("/file/reported", { file: id, ...messageKey })}`;
/** onHint: gets the server's hint about a request that has succeeded, or "". */
export const post = (path, body = {}, onHint) => call("POST", path, body, onHint);

/** URL of a console page; query: what the page shows. */
export const pageUrl = (page, query) => withQuery(`#/${page}`, query);

/** Open a console page; the current page is loaded again. */
export function openPage(page, query) {
  if (location.hash === pageUrl(page, query)) dispatchEvent(new Event("hashchange"));
  else location.hash = pageUrl(page, query);
}
