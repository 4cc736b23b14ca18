// The page of support.py: for customers at /, and for agents at /agent.
import { REASONS, WukongClient, decode } from "./wukong-client.js";

const VISITORS = 10;
Object.assign(REASONS, { 100: "this is not your chat", 101: "write a text of up to 2,000 characters", 102: "we are too busy; try again later" });
const isAgent = location.pathname.endsWith("/agent");
const ui = Object.fromEntries([...document.querySelectorAll("[id]")].map(node => [node.id, node]));
const newChat = customer => ({ customer, messages: {}, pending: new Set() }); // messages: by seq, so in order and each once
const unread = new Set(); // customers
let me, state, chat, turn = Promise.resolve();

const showProblem = error => ui.problem.textContent = error.message;
const inTurn = task => turn = turn.catch(() => {}).then(task); // so that a slow response never replaces a newer one
const onClick = task => event => { event.preventDefault(); ui.problem.textContent = ""; task().catch(showProblem); };

async function call(route, body = {}) {
  const response = await fetch(`${isAgent ? "agent" : "customer"}/${route}`,
    { method: "POST", headers: { "Content-Type": "application/json" }, body: JSON.stringify(body), signal: AbortSignal.timeout(30_000) });
  if (response.status === 401 && isAgent) { client.stop(); me = state = chat = undefined; draw(); ui.login.hidden = false; }
  if (!response.ok) throw new Error(await response.text());
  return response.json();
}
const loadState = () => inTurn(async () => {
  state = await call("state");
  if (isAgent && !state.mine.some(each => each.customer === chat?.customer)) chat = undefined;
  draw();
});
const loadHistory = (last = 0) => inTurn(async () => {
  const shown = chat;
  if (!shown) return;
  const { messages, more } = await call("history", { customer: shown.customer, last });
  const first = messages[0]?.message_seq ?? 0;
  if (!last && !shown.messages[first - 1]) // the page has missed more than it got: show no gap
    for (const seq in shown.messages) if (seq < first) delete shown.messages[seq];
  for (const each of messages) shown.messages[each.message_seq] = { from: each.from_uid, number: each.client_msg_no,
    text: each.stream_data && !each.end ? `${decode(each.stream_data)}` : decode(each.payload).content ?? "(deleted)" };
  if (!shown.messages[first - 1]) shown.hasOlder = more;
  draw();
});

// -- drawing: all text goes through textContent, so it never becomes HTML

function nameOf(uid) {
  if (uid === "support-bot") return me.hasModel ? "AI assistant" : "FAQ bot";
  return uid.startsWith("customer-") ? `Customer ${uid.slice(-4)}` : uid.replace("agent-", "");
}
/** Gives `parent` one child per row, with two texts. Children are kept by key, so that focus and screen readers keep their place. */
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
function draw() {
  ui.chat.hidden = !state; ui.desk.hidden = !state || !isAgent;
  if (!state) return;
  document.body.classList.toggle("open", !!chat);
  const bubble = (key, { from, text }, more = "") =>
    ({ key, texts: [nameOf(from), text], className: (from === me.uid ? "mine" : from ? "" : "note") + more });
  fill(ui.log, ["div", "small", "p"], [...Object.entries(chat?.messages ?? {}).map(([seq, each]) => bubble(seq, each)),
    ...[...chat?.pending ?? []].map(each => bubble(each, each, " pending"))]);
  ui.hint.hidden = ui.log.children.length > 0; ui.older.hidden = !chat?.hasOlder; ui.send.hidden = !chat;
  const status = isAgent ? drawDesk() : drawCustomer();
  ui.status.textContent = client.state === "connected" ? status : client.state === "stopped" ? "Disconnected. Reload the page." : "Connecting…";
}
function drawCustomer() {
  ui.hint.textContent = "Hello! Ask us about shipping, returns or opening hours.";
  ui.enqueue.hidden = state.state !== "bot"; ui.rating.hidden = state.state !== "closed";
  ui.close.hidden = ["new", "closed"].includes(state.state);
  ui.question.textContent = state.stars ? "Thank you for your rating." : "How did we do?";
  fill(ui.stars, ["button", "span"], [1, 2, 3, 4, 5].map(stars => ({ key: stars, texts: [stars <= state.stars ? "★" : "☆"], ariaLabel: `${stars} of 5 stars`,
    className: stars <= state.stars ? "on" : "", disabled: !!state.stars, onclick: onClick(() => call("rate", { stars })) })));
  return { waiting: `You are number ${state.place} in the queue`, agent: `You are talking to ${state.agent}`, closed: "Write to open the chat again" }[state.state]
    ?? (me.hasModel ? "An AI assistant answers first" : "A FAQ bot answers first (no AI model is set)");
}
function drawDesk() {
  ui.hint.textContent = chat ? "" : "Take a customer from the queue, or choose one of your chats.";
  ui.title.textContent = chat ? nameOf(chat.customer) : "No chat is open"; ui.close.hidden = ui.back.hidden = !chat;
  ui.who.textContent = client.state === "connected" ? nameOf(me.uid) : "Connecting…";
  document.title = `${state.queue.length ? `(${state.queue.length}) ` : ""}Support desk`;
  const time = seconds => new Date(seconds * 1000).toLocaleTimeString([], { timeStyle: "short" });
  const row = ({ customer, topic, since }) => ({ key: customer, texts: [topic, `${nameOf(customer)} · ${time(since)}`] });
  fill(ui.mine, ["button", "span", "small"], state.mine.map(each => ({ ...row(each), onclick: onClick(() => open(each.customer)),
    className: unread.has(each.customer) ? "unread" : "", ariaCurrent: each.customer === chat?.customer ? "true" : null })));
  fill(ui.queue, ["button", "span", "small"], state.queue.map(each => ({ ...row(each),
    onclick: onClick(async () => { await call("take", { customer: each.customer }); await loadState(); await open(each.customer); }) })));
  fill(ui.ratings, ["div", "span", "small"], state.ratings.map(({ agent, stars, count }) =>
    ({ key: agent, texts: [agent || "Without an agent", `★ ${stars.toFixed(1)} (${count})`] })));
  return `${state.queue.length} in the queue`;
}
function open(customer) {
  chat = newChat(customer); unread.delete(customer); ui.send.reset(); draw();
  return loadHistory();
}

// -- events

const client = new WukongClient({ login: async () => me = await call("session") });
client.addEventListener("state", ({ detail }) => {
  draw();
  if (detail.state === "waiting" && !state) showProblem(new Error(`Connecting… (${detail.reason})`));
  if (detail.state !== "connected") return;
  ui.problem.textContent = "";
  if (!isAgent && chat?.customer !== me.uid) chat = newChat(me.uid);
  loadState().then(() => loadHistory()).catch(() => client.reconnect());
});
client.addEventListener("command", () => loadState().catch(() => client.reconnect()));
client.addEventListener("message", ({ detail: { channelId, channelType, messageSeq, clientMsgNo, fromUid, content } }) => {
  if (channelType !== VISITORS) return;
  if (channelId === chat?.customer) chat.messages[messageSeq] ??= { from: fromUid, number: clientMsgNo, text: content.content ?? "" };
  else if (fromUid === channelId) unread.add(channelId);
  draw();
});
client.addEventListener("stream", ({ detail }) => {
  const message = Object.values(chat?.messages ?? {}).find(each => each.number === detail.client_msg_no);
  if (message) message.text += detail.payload?.delta ?? "";
  draw();
  if (detail.type === "stream.finish") loadHistory().catch(showProblem); // a page that came late has missed words
});
ui.send.onsubmit = onClick(async () => {
  const to = chat, message = { from: me.uid, text: ui.send.words.value };
  to.pending.add(message); ui.send.reset(); draw(); ui.scroller.scrollTop = 0;
  try {
    const { messageSeq } = await client.send(to.customer, VISITORS, { type: 1, content: message.text });
    to.messages[messageSeq] ??= message;
  } catch (error) {
    if (to === chat) ui.send.words.value ||= message.text;
    throw new Error(`Not sent: ${error.message}`);
  } finally {
    to.pending.delete(message); draw();
  }
});
ui.older.onclick = onClick(() => loadHistory(Object.keys(chat.messages)[0] - 1));
ui.enqueue.onclick = onClick(() => call("enqueue"));
ui.close.onclick = onClick(() => call("close", { customer: chat.customer }));
ui.back.onclick = () => { chat = undefined; draw(); };
ui.logout.onclick = onClick(async () => { await call("logout"); location.reload(); });
ui.login.onsubmit = onClick(async () => {
  await call("login", { name: ui.login.agent.value, password: ui.login.password.value });
  ui.login.reset(); ui.login.hidden = true; client.start();
});
client.start();
