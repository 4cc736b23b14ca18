import type { KeyboardEvent } from "react";

/** Whether the key is meant for an input method, such as one for Chinese, which uses Enter and Escape itself. */
export function isComposing({ nativeEvent }: KeyboardEvent): boolean {
  // Safari ends the composition before it reports the key, so only the code 229 remains.
  return nativeEvent.isComposing || nativeEvent.keyCode === 229;
}
