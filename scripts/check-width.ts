// Checks the lines that the formatter cannot break. In tests, benchmarks and scripts only comments count, because test titles,
// regular expressions and the source text that mutants quote must stay in one piece.
import { readFileSync } from "node:fs";
import path from "node:path";
import { parseSync } from "oxc-parser";
import { filesUnder, root } from "./prepare.ts";

const { printWidth } = JSON.parse(readFileSync(path.join(root, ".oxfmtrc.json"), "utf8")) as { readonly printWidth: number };
const isChecked = (file: string): boolean =>
  /\.[cm]?[jt]sx?$/.test(file) && !/\.generated\.|-assets\.cjs$|\/node_modules\//.test(file);
const isShipped = (file: string): boolean => file.startsWith("src/") && !/\.test\.|\/test\//.test(file);

function checkFile(file: string): void {
  const text = readFileSync(path.join(root, file), "utf8").replaceAll("\r\n", "\n");
  let comments;
  let start = 0;
  for (const [index, line] of text.split("\n").entries()) {
    const end = start + line.length;
    if (line.length > printWidth) {
      comments ??= parseSync(file, text).comments;
      const hasComment = comments.some((comment) => comment.start < end && comment.end > start);
      if (hasComment || isShipped(file)) {
        process.stdout.write(`${file}:${index + 1}: ${line.length} columns; the limit is ${printWidth}\n`);
        process.exitCode = 1;
      }
    }
    start = end + 1;
  }
}

for (const directory of ["src", "test", "bench", "scripts"]) {
  for (const fullPath of filesUnder(path.join(root, directory))) {
    const file = path.relative(root, fullPath).replaceAll(path.sep, "/");
    if (isChecked(file)) checkFile(file);
  }
}
