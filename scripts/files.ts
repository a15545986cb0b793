/**
 * Prints an index of the source files: each file's path, the first paragraph of its header comment
 * and, in brackets, its exported functions, classes and numeric constants.
 *
 *   npm run files              all files
 *   npm run files -- lease     files whose path or description contains the word
 *
 * Tests are omitted, since they sit next to the files that they test.
 */
import { readFileSync, readdirSync } from "node:fs";
import path from "node:path";
import { root } from "./prepare.ts";

const word = process.argv[2]?.toLowerCase() ?? "";

const files = ["src", "test", "bench"]
  .flatMap((top) =>
    readdirSync(path.join(root, top), { recursive: true, encoding: "utf8" }).map(
      (file) => `${top}/${file.replaceAll("\\", "/")}`,
    ),
  )
  .filter((file) => /\.tsx?$/.test(file) && !file.endsWith(".test.ts") && !file.includes("/test/"));

for (const file of files.toSorted((a, b) => (a < b ? -1 : 1))) {
  const text = readFileSync(path.join(root, file), "utf8");
  const comment = /\/\*\*(.*?)\*\//s.exec(text)?.[1] ?? "";
  const [paragraph = ""] = comment
    .replaceAll(/^\s*\* ?/gm, "")
    .trim()
    .split(/\n\s*\n/);
  const names = [
    ...text.matchAll(/^export (?:async )?(?:function\*?|class|abstract class) (\w+)/gm),
    ...text.matchAll(/^(?:export )?const ([A-Z][A-Z0-9_]+)\b[^=]*= [\d(]/gm),
  ].map(([, name]) => name);
  const line = `${file}: ${paragraph.replaceAll(/\s+/g, " ")} [${names.join(", ")}]`;
  if (line.toLowerCase().includes(word)) console.log(line);
}
