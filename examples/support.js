// The page of support.py: for customers at /, and for agents at /agent. The elements show the chats; this file adds
// the queue and the ratings.
import "./elements.js";
import zh from "./support_zh.js";
import { BackendError, WukongClient } from "./wukong-client.js";

const VISITORS = 10;
const isAgent = location.pathname.endsWith("/agent");
const isChinese = navigator.language.startsWith("zh");
const t = (text, value = "{}") => ((isChinese && zh[text]) || text).replace("{}", () => value);

document.querySelector("main").append(document.getElementById(isAgent ? "agent" : "customer").content);
document.documentElement.lang = isChinese ? "zh-CN" : "en";
for (const node of document.querySelectorAll("title, h1, h2, p, span, button")) node.textContent = t(node.textContent);
const ui = Object.fromEntries([...document.querySelectorAll("[id]")].map(node => [node.id, node]));
let me, state, turn = Promise.resolve();

const showProblem = error => ui.problem.textContent = t(error.message);
const onClick = task => event => { event.preventDefault(); ui.problem.textContent = ""; task().catch(showProblem); };

async function call(route, body = {}) {
  const response = await fetch(`${isAgent ? "agent" : "customer"}/${route}`,
    { method: "POST", headers: { "Content-Type": "application/json" }, body: JSON.stringify(body), signal: AbortSignal.timeout(30_000) });
  if (response.status === 401 && isAgent) { client.stop(); ui.page.hidden = true; ui.login.hidden = false; }
  if (!response.ok) throw new BackendError(await response.text(), response.status);
  return response.json();
}
// One request after the other, so that a slow response never replaces a newer one.
const loadState = () => turn = turn.catch(() => {}).then(async () => {
  state = await call("state");
  ui.page.hidden = false;
  ui.status.textContent = isAgent ? drawDesk() : drawCustomer();
});
const open = customer => Object.assign(ui.chat, { channel: customer, channelType: VISITORS });

// -- drawing: all text goes through textContent, so it never becomes HTML

function nameOf(uid) {
  if (uid === "support-bot") return t(me.hasModel ? "AI assistant" : "FAQ bot");
  return uid.startsWith("customer-") ? t("Customer {}", uid.slice(-4)) : uid.replace("agent-", "");
}
/** Gives `parent` one child per row, with its texts. Children are kept by key, so that focus and screen readers keep their place. */
function fill(parent, tags, rows) {
  const known = new Map([...parent.children].map(node => [node.key, node]));
  const nodes = rows.map(({ key, texts, ...properties }) => {
    const node = Object.assign(known.get(key) ?? document.createElement(tags[0]), { key }, properties);
    texts.forEach((text, at) => {
      const part = node.children[at] ?? node.appendChild(document.createElement(tags[at + 1]));
      if (part.textContent !== text) part.textContent = text;
    });
    return node;
  });
  for (const node of known.values()) if (!nodes.includes(node)) node.remove();
  nodes.forEach((node, at) => node === parent.children[at] || parent.insertBefore(node, parent.children[at] ?? null));
}
function drawCustomer() {
  open(me.uid);
  const { agent, stars: given } = state.rating ?? {};
  ui.enqueue.hidden = state.state !== "bot";
  ui.rating.hidden = !state.rating || (!!given && state.state !== "closed");
  ui.close.hidden = ["new", "closed"].includes(state.state);
  ui.question.textContent = given ? t("Thank you for your rating.") : t(agent ? "How did {} do?" : "How did we do?", agent);
  fill(ui.stars, ["button", "span"], [1, 2, 3, 4, 5].map(stars => ({ key: stars, texts: [stars <= given ? "★" : "☆"], ariaLabel: t("{} of 5 stars", stars),
    className: stars <= given ? "on" : "", disabled: !!given, onclick: onClick(() => call("rate", { stars })) })));
  const statuses = {
    waiting: t("You are number {} in the queue", state.place),
    agent: t("You are talking to {}", state.agent),
    closed: t("Write to open the chat again"),
  };
  return statuses[state.state] ?? t(me.hasModel ? "An AI assistant answers first" : "A FAQ bot answers first (no AI model)");
}
function drawDesk() {
  if (!state.mine.some(each => each.customer === ui.chat.chat?.id)) open(null);
  ui.who.textContent = nameOf(me.uid);
  document.title = (state.queue.length ? `(${state.queue.length}) ` : "") + t("Support desk");
  const time = seconds => new Date(seconds * 1000).toTimeString().slice(0, 5);
  fill(ui.queue, ["button", "span", "small", "b"], state.queue.map(({ customer, topic, since }) => ({
    key: customer,
    texts: [topic, `${nameOf(customer)} · ${time(since)}`, t("Take")],
    onclick: onClick(async () => { await call("take", { channel_id: customer }); await loadState(); open(customer); }),
  })));
  fill(ui.ratings, ["div", "span", "small"], state.ratings.map(({ agent, stars, count }) =>
    ({ key: agent, texts: [agent || t("Without an agent"), `★ ${stars.toFixed(1)} (${count})`] })));
  return t("{} in the queue", state.queue.length);
}

// -- events

const client = new WukongClient({
  backend: call,
  login: async () => me = await call("session"),
  storage: localStorage, // unsent messages survive a reload
  keepFailed: true,
  // A customer's chat has their own uid as its id.
  profiles: (ids, type) => Object.fromEntries(ids.map(id => [id, { name: type === VISITORS && !isAgent ? t("Support") : nameOf(id) }])),
});
ui.chat.client = client;
ui.chat.texts = {
  noMessages: t("Hello! Ask us about shipping, returns or opening hours."),
  readCount: t("Read"), // without a count, which would include the bot
  noChat: t("Take a customer from the queue, or choose one of your chats."),
  "error.100": t("This is not your chat."),
  "error.101": t("Write a text of up to 2,000 characters."),
  "error.102": t("We are too busy. Try again later."),
};
// The desk's notes and the bot's English sentences are translated here, because each reader may have another language.
ui.chat.renderMessage = ({ fromUid, text }) => {
  if (fromUid && fromUid !== "support-bot") return undefined;
  const [, agent] = text.match(/^(.+) joined the chat\.$/) ?? [];
  const translated = agent ? t("{} joined the chat.", agent) : text.replace(/[A-Z][^.]*\./g, sentence => t(sentence));
  return translated === text ? undefined : translated;
};
client.on("state", ({ state: connection, reason }) => {
  if (connection === "waiting" && !state) ui.problem.textContent = t("Connecting… ({})", reason);
  if (connection !== "connected") return;
  ui.problem.textContent = "";
  loadState().catch(() => client.reconnect());
});
client.on("command", () => loadState().catch(() => client.reconnect()));
ui.close.onclick = onClick(() => call("close", { channel_id: ui.chat.chat.id }));
if (isAgent) {
  ui.logout.onclick = onClick(async () => { await call("logout"); await client.logout(); location.reload(); });
  ui.login.onsubmit = onClick(async () => {
    await call("login", { name: ui.login.agent.value, password: ui.login.password.value });
    location.reload();
  });
} else {
  ui.enqueue.onclick = onClick(() => call("enqueue"));
}
client.start();
