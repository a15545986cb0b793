/** Divides the rows of a table into lines of a snapshot, each of which is quick to encode and to decode. */

const LINE_CHARACTERS = 16 << 10;
/** About what a row's numbers and punctuation take. */
const ROW_CHARACTERS = 32;

export function* encodeRowLines<Row>(
  rows: readonly Row[],
  weigh: (row: Row) => number,
  toLine: (rows: Row[]) => object,
): Generator<string, void> {
  for (let start = 0, end = 0; start < rows.length; start = end) {
    for (let characters = 0; end < rows.length && characters < LINE_CHARACTERS;)
      characters += ROW_CHARACTERS + weigh(rows[end++]!);
    yield `${JSON.stringify(toLine(rows.slice(start, end)))}\n`;
  }
}
