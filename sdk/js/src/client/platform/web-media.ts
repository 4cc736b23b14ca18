/** The loader of wukong-media.js, which the client and the elements import only when a user sends media. */
import type { Media } from "../../media/types.js";

/**
 * Resolves to undefined in React Native and mini programs, which send files as they are.
 *
 * Rejects if the code cannot be loaded, as without a network. The next call tries again.
 */
export async function loadMedia(): Promise<Media | undefined> {
  if (typeof Blob === "undefined" || (typeof navigator !== "undefined" && navigator.product === "ReactNative")) {
    return undefined;
  }
  try {
    // Metro accepts only a literal path, and no `import.meta`.
    return await import("../../wukong-media.js");
  } catch (error) {
    throw new Error(`cannot load wukong-media.js, which must be next to wukong-client.js and elements.js: ${error}`);
  }
}
