// Renders the API's OpenAPI document, without requests to other servers. The details of a route are rendered when it is opened.
// scripts/generate-api-docs embeds the document into the page; then requests cannot be tried out.
const TOKEN = "wukong-token";
const THEME = "wukong.theme";
const DEFAULT_SERVER = "http://127.0.0.1:5001/";
const byId = (id) => document.getElementById(id);
const page = byId("page");
const embedded = byId("document");
let api;
let groups = [];

/** Create an element with properties and children. */
function element(name, properties = {}, ...children) {
  const made = Object.assign(document.createElement(name), properties);
  made.append(...children.filter(Boolean));
  return made;
}

const request = (path, options = {}) => {
  const token = sessionStorage.getItem(TOKEN);
  return fetch(path, { ...options, headers: token ? { token } : {} });
};
const resolveRef = (schema) => (schema?.$ref ? schema.$ref.slice(2).split("/").reduce((part, key) => part[key], api) : schema);
const typeOf = (schema) => {
  const one = resolveRef(schema);
  if (one?.anyOf) return one.anyOf.map(typeOf).join(" or ");
  return one?.type === "array" ? `list of ${typeOf(one.items) || "anything"}` : (one?.title ?? one?.enum?.join(", ") ?? one?.type ?? "");
};
/** Find all object schemas in a schema. One whose fields are all in another is left out. */
const objectSchemas = (schema) => {
  const one = resolveRef(schema);
  if (one?.properties) return [one];
  const found = [...(one?.anyOf ?? []), ...(one?.items ? [one.items] : [])].flatMap(objectSchemas);
  return found.filter((shape) => !found.some((other) => other !== shape && Object.keys(shape.properties).every((name) => name in other.properties)));
};

const formatBold = (text) => text.split("**").map((part, index) => (index % 2 ? element("b", { textContent: part }) : part.replace(/\*(\w+)\*/g, "$1")));
/** Convert `code`, bold text, paragraphs and lists of a Markdown text to elements. */
const formatText = (text) => text.split("`").flatMap((part, index) => (index % 2 ? element("code", { textContent: part }) : formatBold(part)));
const formatMarkdown = (text) => text.split("\n\n").map((part) => part.startsWith("- ")
  ? element("ul", {}, ...part.slice(2).split("\n- ").map((item) => element("li", {}, ...formatText(item))))
  : element("p", {}, ...formatText(part)));

const badge = (text, tone = "") => element("span", { className: `badge ${tone}`, textContent: text });
const heading = (text) => element("h3", { textContent: text });
const codeBlock = (text) => element("pre", { textContent: text });

function fields(schema, above = []) {
  return objectSchemas(schema).filter((shape) => !above.includes(shape)).map((shape) => element("dl", { className: "fields" }, ...Object.entries(shape.properties).map(([name, field]) => {
    const isRequired = shape.required?.includes(name);
    const fallback = field.default ?? field["x-default"] ?? "";
    const hasDefault = !isRequired && fallback !== "" && typeof fallback !== "object";
    const inner = objectSchemas(field).length && above.length < 3 ? fields(field, [...above, shape]) : [];
    return element("div", {},
      element("dt", {}, element("code", { textContent: name }), element("small", {}, typeOf(field), hasDefault && `, default ${fallback}`, isRequired && element("b", { textContent: " required" }))),
      element("dd", {}, ...formatText(field.description ?? "")),
      inner.length > 0 && element("dd", { className: "inner" }, element("details", {}, element("summary", { textContent: `Fields of ${name}` }), ...inner)));
  })));
}

/** A route's path with the query of its example, and with its required fields. */
function exampleAddress(path, route) {
  const query = (route.parameters ?? []).filter((each) => each.in === "query" && (each.required || "example" in each));
  return query.length ? `${path}?${new URLSearchParams(query.map((each) => [each.name, each.example ?? ""]))}` : path;
}

function curlCommand(verb, address, body) {
  const url = `${embedded ? DEFAULT_SERVER : new URL(".", location)}${address.slice(1)}`;
  const method = verb === "head" ? " -I" : verb === (body ? "post" : "get") ? "" : ` -X ${verb.toUpperCase()}`;
  const data = body ? ` \\\n  -d '${JSON.stringify(body.example ?? {}).replaceAll("'", "'\\''")}'` : "";
  return `curl${method} -H "token: $TOKEN" \\\n  '${url}'${data}`;
}

/** Indent a JSON text. Message ids are too long for JavaScript's numbers, so numbers keep their digits, or the text stays. */
function indentJson(text) {
  try {
    return JSON.stringify(JSON.parse(text, (_, value, context) => (typeof value === "number" ? JSON.rawJSON(context.source) : value)), null, 2);
  } catch {
    return text;
  }
}

function tryOut(verb, address, body) {
  const query = element("input", { value: address, spellcheck: false, ariaLabel: "Address" });
  const example = JSON.stringify(body?.example ?? {}, null, 2);
  const text = body && element("textarea", { rows: Math.min(14, Math.max(3, example.split("\n").length)), spellcheck: false, ariaLabel: "Body", value: example });
  const answer = element("div", { role: "status" });
  const form = element("form", {}, query, text, element("button", { className: "primary", textContent: "Send" }), answer);
  form.addEventListener("submit", async (event) => {
    event.preventDefault();
    answer.replaceChildren("…");
    try {
      const response = await request(`.${query.value}`, { method: verb.toUpperCase(), body: text?.value });
      answer.replaceChildren(badge(`HTTP ${response.status}`, response.ok ? "good" : "bad"), codeBlock(indentJson(await response.text())));
    } catch (error) {
      answer.replaceChildren(badge(error.message, "bad"));
    }
  });
  return form;
}

function responseDetails([status, each]) {
  const answer = resolveRef(each), content = Object.values(answer.content ?? {})[0];
  const tone = status < 300 ? "good" : status < 400 ? "" : "warn";
  return element("details", { className: "response", open: status === "200" }, element("summary", {}, badge(status, tone), ` ${answer.description ?? ""}`),
    ...fields(content?.schema), content?.example && codeBlock(JSON.stringify(content.example, null, 2)));
}

/** The first sentence of a summary, without the remarks that only the details show. */
const shortSummary = (route) => route.summary.replace(/ \(not in WuKongIM[^)]*\)|; for operators/g, "").split(/\. (?=[A-Z`])/)[0];

/** Says which tokens open a route that has a rule of its own. */
function tokenNote({ security }) {
  if (security.some((each) => each.backendToken)) return "The header `token` must contain `backendToken`, `managerToken` or the content of `operator.token`.";
  return "`backendToken` doesn't work for this endpoint. Send `managerToken` or the content of `operator.token` in the header `token`.";
}

function routeDetails(verb, path, route) {
  const body = route.requestBody?.content?.["application/json"];
  const text = [shortSummary(route) !== route.summary && `${route.summary}.`, route.description].filter(Boolean).flatMap(formatMarkdown);
  const reference = element("div", {}, ...text);
  if (route.responses[403]?.$ref) reference.append(element("p", {}, ...formatText(tokenNote(route))));
  if (route.parameters?.length) {
    const properties = Object.fromEntries(route.parameters.map((each) => [each.name, { ...resolveRef(each.schema), description: each.description }]));
    reference.append(heading("Parameters"), ...fields({ properties, required: route.parameters.filter((each) => each.required).map((each) => each.name) }));
  }
  if (body) reference.append(heading("Body"), ...(objectSchemas(body.schema).length ? fields(body.schema) : [element("p", { textContent: typeOf(body.schema) })]));
  reference.append(heading("Responses"), ...Object.entries(route.responses).map(responseDetails));
  const address = exampleAddress(path, route);
  const example = element("div", {}, heading("Example"), codeBlock(verb === "event" ? JSON.stringify(body.example, null, 2) : curlCommand(verb, address, body)));
  if (verb !== "event" && !embedded) example.append(heading("Try it here"), tryOut(verb, address, body));
  return element("div", { className: "route-details" }, reference, example);
}

function routeRow([verb, path, route]) {
  const retryNote = route["x-can-repeat"] ? "Safe to retry" : "";
  const row = element("details", { className: "route", id: verb === "event" ? path : `${verb}${path}` }, element("summary", {},
    badge(verb.toUpperCase(), { get: "", head: "", event: "warn" }[verb] ?? "good"),
    element("code", { className: "path", textContent: path }),
    element("span", {}, ...formatText(shortSummary(route)), " ", retryNote && badge(retryNote))));
  row.dataset.words = `${verb} ${path} ${route.summary} ${route.tags} ${retryNote}`.toLowerCase();
  row.addEventListener("toggle", () => {
    if (row.open && row.children.length === 1) row.append(routeDetails(verb, path, route));
    if (row.open) history.replaceState(null, "", `#${row.id}`);
  });
  return row;
}

/** The card of a group of routes, and its link in the navigation. */
function routeGroup({ name, description }, routes) {
  const id = name.toLowerCase().replace(/\W+/g, "-");
  const header = element("header", {}, element("h2", { textContent: name }), element("p", { className: "muted" }, ...formatText(description)));
  const card = element("section", { className: "card", id }, header, ...routes.filter(([, , route]) => route.tags[0] === name).map(routeRow));
  return { card, link: element("a", { href: `#${id}`, textContent: name }) };
}

async function load() {
  let why;
  try {
    const answer = await request("docs/openapi.json");
    if (answer.ok) return await answer.json();
    why = answer.status === 401 ? "Enter the server's backendToken or managerToken to see the endpoints." : `The server returned HTTP ${answer.status}.`;
  } catch {
    why = "The server does not respond.";
  }
  page.replaceChildren(element("p", { className: "notice warn", role: "alert", textContent: why }));
  byId("toc").replaceChildren();
  groups = [];
  byId("token").focus();
}

async function show() {
  api = embedded ? JSON.parse(embedded.textContent) : await load();
  page.removeAttribute("aria-busy");
  if (!api) return;
  const routes = [
    ...Object.entries(api.webhooks).map(([name, { post }]) => ["event", name, post]),
    ...Object.entries(api.paths).flatMap(([path, verbs]) => Object.entries(verbs).map(([verb, route]) => [verb, path, route])),
  ];
  groups = api.tags.map((tag) => routeGroup(tag, routes));
  byId("toc").replaceChildren(...groups.map(({ link }) => link));
  page.replaceChildren(
    element("h1", {}, `${api.info.title} `, badge(api.info.version)),
    element("details", { className: "card rules" }, element("summary", { textContent: "Rules for all endpoints: tokens, JSON, retries and errors" }), ...formatMarkdown(api.info.description)),
    element("p", { className: "notice", id: "no-match", hidden: true, textContent: "No endpoint matches. Try part of a path, or another word." }),
    ...groups.map(({ card }) => card));
  openLinked();
  filterRoutes();
}

/** Show the route or group that the address names. */
function openLinked() {
  const wanted = byId(decodeURIComponent(location.hash.slice(1)));
  if (!wanted) return;
  if (wanted.closest("[hidden]")) {
    byId("find").value = "";
    filterRoutes();
  }
  wanted.open = true;
  wanted.scrollIntoView();
}

function filterRoutes() {
  if (!groups.length) return;
  const words = byId("find").value.toLowerCase().split(/\s+/);
  for (const { card, link } of groups) {
    for (const row of card.querySelectorAll(".route")) row.hidden = !words.every((word) => row.dataset.words.includes(word));
    card.hidden = link.hidden = !card.querySelector(".route:not([hidden])");
  }
  byId("no-match").hidden = groups.some(({ card }) => !card.hidden);
  markCurrentGroup();
}

function markCurrentGroup() {
  const current = groups.find(({ card }) => card.getBoundingClientRect().bottom > 80);
  for (const { link } of groups) link.ariaCurrent = link === current?.link ? "true" : null;
}

/** chosen: "light" or "dark"; null for the system's theme. */
function setTheme(chosen) {
  const isDark = chosen ? chosen === "dark" : matchMedia("(prefers-color-scheme: dark)").matches;
  document.documentElement.style.colorScheme = chosen ?? "";
  byId("theme").textContent = isDark ? "Light" : "Dark";
}

setTheme(sessionStorage.getItem(THEME));
byId("theme").addEventListener("click", ({ target }) => {
  sessionStorage.setItem(THEME, target.textContent.toLowerCase());
  setTheme(sessionStorage.getItem(THEME));
});
addEventListener("hashchange", openLinked);
addEventListener("scroll", markCurrentGroup, { passive: true });
byId("find").addEventListener("input", () => {
  scrollTo(0, 0);
  filterRoutes();
});
byId("token").hidden = Boolean(embedded);
byId("token").value = sessionStorage.getItem(TOKEN) ?? "";
byId("token").addEventListener("change", ({ target }) => {
  sessionStorage.setItem(TOKEN, target.value.trim());
  // Rendering again would discard what the user has typed into a route's form.
  if (!api) show();
});
show();
