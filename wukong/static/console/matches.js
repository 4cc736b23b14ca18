// Marks the words of a search in a hit's text.
import { html } from "./view.js";

/** A table's cell shows two lines, so a later match needs the text before it cut off. */
const LEAD_CHARS = 40;
const CHARACTER = /\P{M}\p{M}*|\p{M}+/gu;

/** Case and accents don't matter to the search. */
const fold = (text) => text.normalize("NFKD").replace(/\p{M}/gu, "").toLowerCase();

/** Split a text so that the matches are at the odd positions. Parts of words match too, as they may in a file's name. */
function splitMatches(text, query) {
  const words = (fold(query).match(/[\p{L}\p{N}]+/gu) ?? []).sort((a, b) => b.length - a.length);
  const characters = text.match(CHARACTER) ?? [];
  const folded = characters.map(fold);
  const origins = folded.flatMap((each, index) => Array(each.length).fill(index));
  const parts = [];
  let end = 0;
  for (const { index, 0: word } of folded.join("").matchAll(new RegExp(words.join("|") || "(?!)", "gu"))) {
    const start = Math.max(origins[index], end);
    parts.push(characters.slice(end, start).join(""));
    end = origins[index + word.length - 1] + 1;
    parts.push(characters.slice(start, end).join(""));
  }
  return [...parts, characters.slice(end).join("")];
}

export function Matches({ text, query }) {
  const parts = splitMatches(text, query);
  const lead = [...parts[0]];
  if (parts.length > 1 && lead.length > 2 * LEAD_CHARS) parts[0] = `…${lead.slice(-LEAD_CHARS).join("")}`;
  return parts.map((part, index) => (index % 2 ? html`<mark>${part}</mark>` : part));
}
