/** Builds one page of the README's examples, in which Alice uses React 18 in strict mode and Bob Vue, and serves it. */
import { readFileSync, writeFileSync } from "node:fs";
import { buildSync } from "esbuild";
import { compileScript, parse } from "vue/compiler-sfc";
import { signToken } from "wukong-im-client/backend";
import { listen } from "./setup.mjs";

writeFileSync("VueChat.js", compileScript(parse(readFileSync("Chat.vue", "utf8")).descriptor, { id: "chat", inlineTemplate: true }).content);
const contents = `
  import { StrictMode } from "react";
  import { createRoot } from "react-dom/client";
  import { createApp } from "vue";
  import { Chat } from "./Chat.tsx";
  import { client } from "./client.ts";
  import VueChat from "./VueChat.js";
  if (document.cookie === "alice") createRoot(root).render(<StrictMode><Chat client={client} to="bob" /></StrictMode>);
  else createApp(VueChat, { to: "alice" }).mount(root);`;
const define = { __VUE_OPTIONS_API__: "false", __VUE_PROD_DEVTOOLS__: "false", __VUE_PROD_HYDRATION_MISMATCH_DETAILS__: "false" };
const alias = { react: "react-18", "react-dom": "react-dom-18" };
const [bundle] = buildSync({ stdin: { contents, loader: "jsx", resolveDir: "." }, bundle: true, write: false, jsx: "automatic", define, alias }).outputFiles;
const [url] = process.env.WUKONG_WS.split(",");
console.log(await listen(async (request, response) => {
  if (request.url === "/token") return response.end(await signToken(process.env.WUKONG_SECRET, request.headers.cookie));
  if (request.url === "/page.js") return response.end(bundle.text);
  response.setHeader("Set-Cookie", request.url.slice(1));
  const config = `<script>Object.assign(window, ${JSON.stringify({ url, uid: request.url.slice(1) })})</script>`;
  response.end(`<!doctype html><meta charset="utf-8"><link rel="icon" href="data:"><div id="root"></div>${config}<script src="/page.js"></script>`);
}));
process.stdin.resume();
