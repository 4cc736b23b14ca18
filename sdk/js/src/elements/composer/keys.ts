/** The actions of the keys in the message field. */
import { isForInputMethod, type KeyPress } from "../controls.js";

export interface FieldState {
  /**
   * The list of mentions is open. "complete": the user has typed the whole name that it highlights. "weak": the letters
   * may be ordinary text, so Enter doesn't pick.
   */
  readonly suggestion: "weak" | "partial" | "complete" | undefined;
  /** The field is for a reply or an edit. */
  readonly hasSubject: boolean;
  readonly hasText: boolean;
  readonly isTouchScreen: boolean;
}

export type KeyAction =
  | "send"
  | "cancel"
  | "editLast"
  | "pick"
  | "pickAndSend"
  | "nextSuggestion"
  | "previousSuggestion"
  | "closeSuggestions";

const SUGGESTION_ACTIONS = new Map<string, KeyAction>([
  ["ArrowDown", "nextSuggestion"],
  ["ArrowUp", "previousSuggestion"],
  ["Enter", "pick"],
  ["Tab", "pick"],
  ["Escape", "closeSuggestions"],
]);

/** Returns the action of a key, or nothing if the browser handles it. */
export function decideKey(press: KeyPress, field: FieldState): KeyAction | undefined {
  const { key, shiftKey, ctrlKey, metaKey } = press;
  if (isForInputMethod(press) || shiftKey) {
    return undefined;
  }
  // A phone's keyboard has no Shift+Enter, so there Enter breaks the line.
  const sends = key === "Enter" && (!field.isTouchScreen || ctrlKey || metaKey);
  if (field.suggestion && !(field.suggestion === "weak" && key === "Enter")) {
    return sends && field.suggestion === "complete" ? "pickAndSend" : SUGGESTION_ACTIONS.get(key);
  }
  if (sends) {
    return "send";
  }
  if (field.hasSubject) {
    return key === "Escape" ? "cancel" : undefined;
  }
  return key === "ArrowUp" && !field.hasText ? "editLast" : undefined;
}
