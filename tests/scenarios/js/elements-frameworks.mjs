/**
 * Renders the manual's components with the chat elements on the server, and serves pages that hydrate them.
 * The path names the framework and the user. A bundler that dropped the elements' registration would leave them empty.
 */
import { readFileSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { buildSync } from "esbuild";
import { compileScript, parse } from "vue/compiler-sfc";
import { signToken } from "wukong-im-client/backend";
import { api, listen } from "./setup.mjs";

const compilerOptions = { isCustomElement: (tag) => tag.startsWith("wukong-") };
const { descriptor } = parse(readFileSync("TeamInbox.vue", "utf8"), { templateParseOptions: compilerOptions });
const options = { id: "inbox", inlineTemplate: true, templateOptions: { compilerOptions } };
writeFileSync("TeamInbox.js", compileScript(descriptor, options).content);

const REACT = {
  app: `import { StrictMode } from "react";
    import { TeamChat } from "./TeamChat.tsx";
    const app = <StrictMode><TeamChat client={client} group="frameworks" /></StrictMode>;`,
  node: `import { renderToString } from "react-dom/server"; export const html = renderToString(app);`,
  browser: `import { hydrateRoot } from "react-dom/client"; window.mounted = hydrateRoot(root, app);`,
};
const VUE = {
  app: `import { createSSRApp, reactive } from "vue";
    import TeamInbox from "./TeamInbox.js";
    const app = createSSRApp(TeamInbox, reactive({ client, group: "frameworks" }));`,
  node: `import { renderToString } from "vue/server-renderer"; export const html = renderToString(app);`,
  browser: "app.mount(root); window.mounted = app;",
};
const FRAMEWORKS = {
  react18: { ...REACT, alias: { react: "react-18", "react-dom": "react-dom-18" } },
  react19: REACT,
  vue: VUE,
};
const VUE_FLAGS = ["__VUE_OPTIONS_API__", "__VUE_PROD_DEVTOOLS__", "__VUE_PROD_HYDRATION_MISMATCH_DETAILS__"];

const pages = new Map();
const [url] = process.env.WUKONG_WS.split(",");
for (const [uid, framework] of Object.entries(FRAMEWORKS)) {
  const login = JSON.stringify({ url, uid, token: await signToken(process.env.WUKONG_SECRET, uid) });
  const client = `import { WukongClient } from "wukong-im-client"; globalThis.client = new WukongClient(${login});`;
  for (const platform of ["node", "browser"]) {
    buildSync({
      stdin: { contents: client + framework.app + framework[platform], loader: "jsx", resolveDir: "." },
      outfile: `${uid}-${platform}.cjs`,
      platform,
      bundle: true,
      jsx: "automatic",
      alias: framework.alias,
      define: Object.fromEntries(VUE_FLAGS.map((name) => [name, "false"])),
    });
  }
  const html = await createRequire(import.meta.url)(`./${uid}-node.cjs`).html;
  pages.set(`/${uid}`, `<!doctype html><div id="root">${html}</div><script src="/${uid}.js"></script>`);
  pages.set(`/${uid}.js`, readFileSync(`${uid}-browser.cjs`));
}

const token = await signToken(process.env.WUKONG_SECRET, "alice");
pages.set(
  "/plain",
  readFileSync("inbox.html", "utf8").replace("ws://127.0.0.1:5200", url).replace("'any'", `'${token}'`),
);
for (const name of ["elements.js", "wukong-client.js", "wukong-media.js"]) {
  pages.set(`/${name}`, readFileSync(`node_modules/wukong-im-client/${name}`));
}

await api.channel({ channel_id: "frameworks", channel_type: 2, subscribers: [...Object.keys(FRAMEWORKS), "alice"] });
const address = await listen((request, response) => {
  response.setHeader("Content-Type", `text/${request.url.endsWith(".js") ? "javascript" : "html"}; charset=utf-8`);
  response.end(pages.get(request.url));
});
console.log(address);
process.stdin.resume();
