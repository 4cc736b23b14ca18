/** An app for what version 0.14 of the package has added or changed. It is only compiled, and never changes. */
import { type Fork, WukongApi } from "wukong-im-client/backend";

// The slot has become optional.
const { parent } = await new WukongApi().restoreDeletions({});

export const fork: Fork | null | undefined = parent;
export const positions: [number, number][] = fork?.positions ?? [];
