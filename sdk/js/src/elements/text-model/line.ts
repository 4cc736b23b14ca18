/** A line of Markdown, from which the parser takes the markers of quotes and lists. A tab reaches to its next stop. */

const TAB_COLUMNS = 4;

export class Line {
  /** The text that the parser has not taken yet. */
  rest: string;
  /** The rest after its indentation. */
  content = "";
  indentColumns = 0;
  #column = 0;

  constructor(text: string) {
    this.rest = text;
    this.#measure();
  }

  /** Takes the indentation and a marker of this length, and returns their width in columns. */
  takeMarker(length: number): number {
    const widthColumns = this.indentColumns + length;
    this.#column += widthColumns;
    this.rest = this.content.slice(length);
    this.#measure();
    return widthColumns;
  }

  /** Takes at most this much of the indentation. What remains of a tab becomes spaces. */
  takeIndent(columns: number): void {
    const takenColumns = Math.min(columns, this.indentColumns);
    const goal = this.#column + takenColumns;
    let [column, index] = [this.#column, 0];
    while (column < goal) {
      column = advance(column, this.rest[index++]);
    }
    this.rest = " ".repeat(column - goal) + this.rest.slice(index);
    this.#column = goal;
    this.indentColumns -= takenColumns;
  }

  #measure(): void {
    let [column, index] = [this.#column, 0];
    while (this.rest[index] === " " || this.rest[index] === "\t") {
      column = advance(column, this.rest[index++]);
    }
    this.content = this.rest.slice(index);
    this.indentColumns = column - this.#column;
  }
}

function advance(column: number, character: string | undefined): number {
  return column + (character === "\t" ? TAB_COLUMNS - (column % TAB_COLUMNS) : 1);
}
