/** The loader of wukong-media.js, which the client and the elements import only when a user sends media. */
import type { Media } from "../../media/types.js";

let failuresCount = 0;

/**
 * Resolves to undefined in the builds for mini programs, which lack the code.
 *
 * Rejects if the code cannot be loaded, as without a network. The next call tries again.
 */
export async function loadMedia(): Promise<Media | undefined> {
  try {
    // Metro accepts only a literal path, and no `import.meta`.
    return findLoaded() ?? (await import("../../wukong-media.js"));
  } catch (error) {
    const media = failuresCount++ > 0 ? await loadAsScript(error).catch(() => undefined) : undefined;
    if (!media) {
      throw new Error(`cannot load wukong-media.js, which must be next to wukong-client.js and elements.js: ${error}`);
    }
    return media;
  }
}

function findLoaded(): Media | undefined {
  return Reflect.get(globalThis, Symbol.for("wukong-media"));
}

/** Older versions of Chromium never repeat a failed import of a URL. Their error names it, so this loads a variant. */
async function loadAsScript(error: unknown): Promise<Media | undefined> {
  const [, url] = /^TypeError: Failed to fetch dynamically imported module: (.+)/.exec(String(error)) ?? [];
  if (url && navigator.onLine) {
    const src = `${url}${url.includes("?") ? "&" : "?"}retry=${Date.now()}`;
    const script = Object.assign(document.createElement("script"), { type: "module", src });
    await new Promise((end) => document.head.append(Object.assign(script, { onload: end, onerror: end })));
    script.remove();
  }
  return findLoaded();
}
