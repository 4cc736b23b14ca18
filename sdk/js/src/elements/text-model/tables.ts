/** The rows of Markdown's tables. They differ from GitHub's where those would drop words or cut code in two. */
import type { Alignment } from "./parts.js";
import type { Placeholders } from "./placeholders.js";

const COLUMNS_LIMIT_COUNT = 50;

/** The search is linear, because it fails only at the last run of each length. */
const CODE = /(?<![`\\])(`{1,3})(?!`).+?(?<!`)\1(?!`)/.source;
const PIPE = /(?<!\\)\|/g;
const PIPE_OR_CODE = new RegExp(`${CODE}|${PIPE.source}`, "gs");
const BREAK_OR_CODE = new RegExp(`${CODE}|<br ?/?>`, "gis");

/** Returns the texts of a row's cells, and at most this many: the last one takes the rest. */
export function splitRow(row: string, columnsCount: number, placeholders: Placeholders): string[] {
  const cells = findCells(row, columnsCount, placeholders);
  const rest = cells.splice(columnsCount - 1);
  const filled = rest.slice(0, rest.findLastIndex((cell) => cell.trim()) + 1);
  return (filled.length > 0 ? [...cells, filled.join("|")] : cells).map(decodeCell);
}

/** A pipe in code or a formula belongs to its cell, unless the row needs it to fill its columns, as `| $5 | 10$ |` does. */
function findCells(row: string, columnsCount: number, placeholders: Placeholders): string[] {
  const usual = splitAt(row, PIPE_OR_CODE);
  if (usual.length >= columnsCount) {
    return usual;
  }
  const written = placeholders.restoreFormulas(row);
  const others = [splitAt(written, PIPE_OR_CODE), splitAt(written, PIPE)];
  const fitting = others.find((cells) => cells.length === columnsCount);
  return fitting?.map((cell) => placeholders.replaceFormulas(cell, false)) ?? usual;
}

/** Splits a row at those matches that are a pipe. Beyond the limit of columns, the rest of it stays one piece. */
function splitAt(row: string, pattern: RegExp): string[] {
  const inner = row.trim().replace(/^\||(?<!\\)\|$/g, "");
  const cells: string[] = [];
  let start = 0;
  for (const { 0: written, index } of inner.matchAll(pattern)) {
    if (written === "|" && cells.length < COLUMNS_LIMIT_COUNT) {
      cells.push(inner.slice(start, index));
      start = index + 1;
    }
  }
  return [...cells, inner.slice(start)];
}

/** Bots break a cell's line with `<br>`, because Markdown has no other way. */
function decodeCell(cell: string): string {
  return cell
    .trim()
    .replaceAll("\\|", "|")
    .replace(BREAK_OR_CODE, (written, backticks) => (backticks ? written : "\n"));
}

/** Returns the alignment of each column if the second line, such as `|:--|--:|`, makes the first a table's header. */
export function readAlignments(header: string, line: string, placeholders: Placeholders): Alignment[] | undefined {
  const cells = /^[-:| \t]+$/.test(line) && line.includes("|") ? splitAt(line, PIPE).map((each) => each.trim()) : [];
  const { length } = cells;
  const isValid = length > 0 && length <= COLUMNS_LIMIT_COUNT && cells.every((each) => /^:?-+:?$/.test(each));
  return isValid && findCells(header, length, placeholders).length === length ? cells.map(toAlignment) : undefined;
}

/** Returns the columns of a header whose second line has not arrived yet. */
export function guessAlignments(header: string): Alignment[] {
  return splitAt(header, PIPE_OR_CODE)
    .slice(0, COLUMNS_LIMIT_COUNT)
    .map(() => undefined);
}

function toAlignment(cell: string): Alignment {
  if (cell.endsWith(":")) {
    return cell.startsWith(":") ? "center" : "right";
  }
  return cell.startsWith(":") ? "left" : undefined;
}
