import assert from "node:assert/strict";
import { mkdirSync, writeFileSync } from "node:fs";
import path from "node:path";
import { test } from "node:test";
import { checkApiReport, writeApiReport } from "../../scripts/api-report.ts";
import { readText } from "../support/paths.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

test("the API check fails on a changed type or a broken convention, but not on comments or line endings", () => {
  const root = temporaryDirectory();
  const write = (file: string, text: string): void => writeFileSync(path.resolve(root, file), text.replaceAll("\n", "\r\n"));
  const declare = (member: string): void => write("options.d.ts", `export interface Options {\n  ${member};\n}\n`);
  const report = path.join(root, "test/package/api-report.txt");
  mkdirSync(path.dirname(report), { recursive: true });
  write("package.json", JSON.stringify({ exports: { ".": { require: { types: "./index.d.ts" } } } }));
  write("index.d.ts", 'import type { Options } from "./options.ts";\nexport declare function open(options: Options): void;\n');
  declare("maxBytes: number");
  writeApiReport(root);

  write(report, readText(report));
  declare("/** Not in µs. */\n  maxBytes: number");
  assert.deepEqual(checkApiReport(root), { passed: true, output: "" });

  declare("maxBytes: string");
  assert.equal(checkApiReport(root).passed, false);
  assert.match(checkApiReport(root).output, /^- +maxBytes: number;\n\+ +maxBytes: string;\n.*npm run build -- api$/);

  for (const member of [
    "bytesMax: number",
    'onGap: "reset"',
    "addedAt: number",
    "addedAtMs: number",
    "since: Date",
    "of: string",
  ]) {
    declare(member);
    writeApiReport(root);
    assert.equal(checkApiReport(root).passed, false, member);
  }
});
