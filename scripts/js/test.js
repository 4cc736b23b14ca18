/**
 * Runs the files sdk/js/test/*.test.mjs, which need no server. Arguments select files by a part of their name.
 *
 * The tests import the TypeScript sources, so no build has to come first.
 */
import { spawnSync } from "node:child_process";
import { mkdtempSync, readdirSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { build } from "esbuild";

const TESTS = fileURLToPath(new URL("../../sdk/js/test", import.meta.url));
/** Generous, because other tests keep the machine busy. */
const FILE_TIMEOUT_MS = 240_000;

const parts = process.argv.slice(2);
const isSelected = (name) => parts.length === 0 || parts.some((part) => name.includes(part));
const names = readdirSync(TESTS).filter((name) => name.endsWith(".test.mjs") && isSelected(name));
if (names.length === 0) {
  console.error(`no test file in sdk/js/test has ${parts.join(" or ")} in its name`);
  process.exit(1);
}

const folder = mkdtempSync(join(tmpdir(), "wukong-js-test-"));
process.on("exit", () => rmSync(folder, { recursive: true }));
const output = { outdir: folder, outExtension: { ".js": ".mjs" }, sourcemap: "inline" };
const entryPoints = names.map((name) => join(TESTS, name));
/** The handler imports these modules, which only the build writes. */
const clientSource = {
  name: "client-source",
  setup: ({ onResolve }) =>
    onResolve({ filter: /(client|media)-source/ }, ({ path }) => ({ path: join(TESTS, "../lib", path) })),
};
/** Node loads happy-dom several times faster as one file, which the tests share and which has no source map. */
let domBuild;
const domLibrary = {
  name: "dom-library",
  setup: ({ onResolve }) =>
    onResolve({ filter: /^happy-dom$/ }, async ({ path }) => {
      const entryPoints = [fileURLToPath(import.meta.resolve(path))];
      domBuild ??= build({ entryPoints, bundle: true, platform: "node", outfile: join(folder, "happy-dom.cjs") });
      await domBuild;
      return { path: "./happy-dom.cjs", external: true };
    }),
};
await build({
  entryPoints,
  plugins: [clientSource, domLibrary],
  loader: { ".css": "text" },
  define: { "import.meta.dirname": JSON.stringify(TESTS) },
  // The package declares the side effects of its built files only, but the sources also register the elements.
  ignoreAnnotations: true,
  bundle: true,
  format: "esm",
  platform: "node",
  target: "es2022",
  ...output,
});

const options = ["--enable-source-maps", "--test", "--test-reporter=spec", `--test-timeout=${FILE_TIMEOUT_MS}`];
const { status } = spawnSync(process.execPath, [...options, ...names], { cwd: folder, stdio: "inherit" });
process.exit(status ?? 1);
