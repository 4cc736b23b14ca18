/** A text in the message field with the mentions that its writer has picked, which move as the text changes. */
import { TEXT } from "../../client/content.js";
import type { DraftContent } from "../../client/storage/saved-drafts.js";
import type { RawContent } from "../../wukong-client.js";
import { countCommonStart } from "../text-model/characters.js";
import {
  coversName,
  type Mention,
  matchTypedNames,
  type Names,
  readRanges,
  toMentionField,
} from "../text-model/mentions.js";
import { findEnd, overlaps, type Span } from "../text-model/parts.js";

export interface Writing {
  readonly text: string;
  readonly picks: readonly Mention[];
}

export const BLANK: Writing = { text: "", picks: [] };

function movePicks(picks: readonly Mention[], distance: number): Mention[] {
  return picks.map((pick) => ({ ...pick, offset: pick.offset + distance }));
}

/** Replaces a span by another writing. A mention whose name changes is no longer a pick. */
export function replaceSpan({ text, picks }: Writing, span: Span, inserted: Writing): Writing {
  const before = picks.filter((pick) => findEnd(pick) <= span.offset);
  const after = picks.filter((pick) => pick.offset >= findEnd(span));
  return {
    text: text.slice(0, span.offset) + inserted.text + text.slice(findEnd(span)),
    picks: [
      ...before,
      ...movePicks(inserted.picks, span.offset),
      ...movePicks(after, inserted.text.length - span.length),
    ],
  };
}

/** Follows a change of the field. The caret is at the change's end, which tells two equal names apart. */
export function followInput(writing: Writing, text: string, caret: number): Writing {
  const old = writing.text;
  let keptCount = 0;
  while (keptCount < Math.min(old.length, text.length - caret) && old.at(-1 - keptCount) === text.at(-1 - keptCount)) {
    keptCount++;
  }
  const [oldEnd, end] = [old.length - keptCount, text.length - keptCount];
  const offset = countCommonStart(old.slice(0, oldEnd), text.slice(0, end));
  return replaceSpan(writing, { offset, length: oldEnd - offset }, { text: text.slice(offset, end), picks: [] });
}

/** Returns what a pick from the suggestions inserts. */
export function writeMention(uid: string, name: string): Writing {
  const written = `@${name.trim().replace(/\s+/g, " ")}`;
  return { text: `${written} `, picks: [{ uid, offset: 0, length: written.length }] };
}

/** Puts the second writing on a new line below the first. */
export function joinWritings(first: Writing, second: Writing): Writing {
  const text = first.text && second.text ? `${first.text}\n` : first.text;
  return replaceSpan({ ...first, text }, { offset: text.length, length: 0 }, second);
}

/** Removes the white space around a text, but not the indentation of code: that of several lines, or a deep one. */
export function trimText(text: string): string {
  const trimmed = text.trim();
  const lead = text.slice(0, text.indexOf(trimmed));
  const indentation = lead.slice(lead.lastIndexOf("\n") + 1);
  return trimmed.includes("\n") || /\t|.{4}/.test(indentation) ? indentation + trimmed : trimmed;
}

export function toSaved({ text, picks }: Writing): DraftContent {
  return { content: text, mention: toMentionField(picks) };
}

export function fromSaved(saved: DraftContent | undefined): Writing {
  return saved ? { text: saved.content, picks: readRanges(saved.content, saved) } : BLANK;
}

/** Returns the content to send. names: those of the users whom the writer can mention without picking them. */
export function toContent({ text, picks }: Writing, names: Names): RawContent {
  const content = trimText(text);
  const named = matchTypedNames(content, names);
  // The writer may have picked Anna, and then have made "@Anna Lena" of it.
  const isExtended = (pick: Span) => named.some((each) => each.offset === pick.offset && each.length > pick.length);
  const moved = movePicks(picks, content.length - text.trimEnd().length);
  const picked = moved.filter((pick) => coversName(content, pick) && !isExtended(pick));
  const typed = named.filter((each) => !picked.some((pick) => overlaps(pick, each)));
  return { type: TEXT, content, mention: toMentionField([...picked, ...typed]) };
}
