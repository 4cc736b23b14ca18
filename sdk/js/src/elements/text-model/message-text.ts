/** The text of a message as parts: whether it is Markdown, where it is folded, and whom it mentions. */
import { isOfBot } from "../../client/content.js";
import type { Message, RawContent } from "../../wukong-client.js";
import type { MarkdownScope } from "../options.js";
import { cutText } from "./characters.js";
import { ADDRESS_LIMIT_CHARS, addScheme, findAddresses } from "./links.js";
import { parseMarkdown } from "./markdown.js";
import { indexNames, listMentioned, type Mention, matchNames, readRanges } from "./mentions.js";
import { findEnd, overlaps, type Part, replaceSpans, toSummary } from "./parts.js";

/** The rest of a longer text waits for a click, because a few huge messages would block the page and bury the others. */
const FOLDED_LIMIT_CHARS = 10_000;
const FOLDED_LINES_LIMIT_COUNT = 200;
/** Of Markdown's blocks, and again of its signs. Each can become an element. */
const FOLDED_SYNTAX_LIMIT_COUNT = 1000;
const EXPANDED_SYNTAX_LIMIT_COUNT = 10_000;

/** A message or a quote. */
export type Source = Pick<Message, "text"> &
  Partial<Pick<Message, "content" | "isBot" | "isStreaming" | "streamed" | "streamError" | "isStopped" | "isCut">>;

export interface ParsedText {
  readonly parts: readonly Part[];
  readonly isMarkdown: boolean;
  /** "Show all" would show or format more of the text. */
  readonly isFolded: boolean;
}

export function isMarkdown(source: Source, scope: MarkdownScope | null): boolean {
  return scope === "all" || (scope === "bots" && isOfBot(source));
}

/** Returns the users whose names are needed to find the mentions of a message, because it has no valid ranges. */
export function listUidsToMatch({ text, content = {} }: Source): string[] {
  const uids = listMentioned(content);
  return uids.length > 0 && text.includes("@") && readRanges(text, content).length === 0 ? uids : [];
}

export function findMentions(source: Source, nameOf: (uid: string) => string): Mention[] {
  const uids = listUidsToMatch(source);
  const content: RawContent = source.content ?? {};
  return uids.length > 0 ? matchNames(source.text, indexNames(uids, nameOf)) : readRanges(source.text, content);
}

/** Returns the beginning of a text that shows before "Show all". It ends in no character and no address. */
export function foldText(text: string): string {
  const head = cutText(text, FOLDED_LIMIT_CHARS);
  const lineBreak = [...head.matchAll(/\r\n?|[\n\u2028\u2029]/g)][FOLDED_LINES_LIMIT_COUNT - 1];
  if (lineBreak || head === text) {
    return head.slice(0, lineBreak?.index);
  }
  const start = head.length - ADDRESS_LIMIT_CHARS;
  const cut = findAddresses(text.slice(start, head.length + ADDRESS_LIMIT_CHARS)).find(
    (each) => start + each.offset < head.length && start + findEnd(each) > head.length,
  );
  return cut ? head.slice(0, start + cut.offset) : head;
}

/** Splits a text that is no Markdown into words, links and mentions. */
export function parsePlain(text: string, mentions: readonly Mention[]): Part[] {
  const addresses = findAddresses(text);
  // A made-up range must not take a part of an address away.
  const outside = mentions.filter((mention) => !addresses.some((each) => overlaps(each, mention)));
  return replaceSpans(text, [...addresses, ...outside], (written, span): Part => {
    const parts = [written];
    return "uid" in span
      ? { kind: "mention", uid: `${span.uid}`, parts }
      : { kind: "link", address: addScheme(written), parts };
  });
}

function parseText(source: Source, isMarkdown: boolean, isExpanded: boolean, all: readonly Mention[]): ParsedText {
  const text = isExpanded ? source.text : foldText(source.text);
  const isFolded = text.length < source.text.length;
  const mentions = all.filter((each) => findEnd(each) <= text.length);
  if (!isMarkdown) {
    return { parts: parsePlain(text, mentions), isMarkdown, isFolded };
  }
  // A stream that has broken off keeps the formatting that it had while it ran.
  const isBrokenOff = Boolean(source.streamError || source.isStopped);
  const isUnfinished = Boolean(isFolded || source.isCut || source.isStreaming || isBrokenOff);
  const limitCount = isExpanded ? EXPANDED_SYNTAX_LIMIT_COUNT : FOLDED_SYNTAX_LIMIT_COUNT;
  const { parts, isLimited } = parseMarkdown(text, { mentions, isUnfinished, isBrokenOff, limitCount });
  return { parts, isMarkdown, isFolded: isFolded || (isLimited && !isExpanded) };
}

interface Entry {
  /** The inputs of the parser apart from the message. */
  inputs: string;
  parsed: ParsedText;
  summary?: string;
}

/** The parsed texts of messages. A message never changes, so its bubble and its previews share one result. */
export class MessageTexts {
  #scope: MarkdownScope | null;
  #nameOf: (uid: string) => string;
  #entries = new WeakMap<Source, Entry>();

  constructor(scope: MarkdownScope | null, nameOf: (uid: string) => string) {
    this.#scope = scope;
    this.#nameOf = nameOf;
  }

  parse(source: Source, isExpanded: boolean): ParsedText {
    return this.#findEntry(source, isExpanded, findMentions(source, this.#nameOf)).parsed;
  }

  /** Returns one line without markup. It requests no profile: a mention by a name that is unknown is only words. */
  summarize(source: Source): string {
    const entry =
      this.#entries.get(source) ??
      this.#findEntry(
        source,
        false,
        findMentions(source, (uid) => uid),
      );
    entry.summary ??= toSummary(entry.parsed.parts);
    return entry.summary;
  }

  #findEntry(source: Source, isExpanded: boolean, mentions: readonly Mention[]): Entry {
    const inputs = JSON.stringify([isExpanded, mentions]);
    let entry = this.#entries.get(source);
    if (entry?.inputs !== inputs) {
      entry = { inputs, parsed: parseText(source, isMarkdown(source, this.#scope), isExpanded, mentions) };
      this.#entries.set(source, entry);
    }
    return entry;
  }
}
