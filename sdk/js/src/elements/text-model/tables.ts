/** The rows of Markdown's tables, as GitHub defines them. */
import type { Alignment } from "./parts.js";

export const COLUMNS_LIMIT_COUNT = 50;

/** Returns the texts of a row's cells. Bots break a cell's line with `<br>`, because Markdown has no other way. */
export function splitRow(row: string): string[] {
  const inner = row.trim().replace(/^\||(?<!\\)\|$/g, "");
  const cells = inner.split(/(?<!\\)\|/, COLUMNS_LIMIT_COUNT + 1);
  const breakLines = (cell: string) => cell.replace(/(`[^`]*`)|<br ?\/?>/gi, (_, code) => code ?? "\n");
  return cells.map((cell) => breakLines(cell.trim().replaceAll("\\|", "|")));
}

/** Returns the alignment of each column if the second line, such as `|:--|--:|`, makes the first a table's header. */
export function readAlignments(header: string, line: string): Alignment[] | undefined {
  const cells = /^[-:| \t]+$/.test(line) && line.includes("|") ? splitRow(line) : [];
  const isValid =
    cells.length > 0 && cells.length <= COLUMNS_LIMIT_COUNT && cells.every((each) => /^:?-+:?$/.test(each));
  return isValid && cells.length === splitRow(header).length ? cells.map(toAlignment) : undefined;
}

function toAlignment(cell: string): Alignment {
  if (cell.endsWith(":")) {
    return cell.startsWith(":") ? "center" : "right";
  }
  return cell.startsWith(":") ? "left" : undefined;
}
