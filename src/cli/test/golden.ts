/**
 * Compares program output with a golden file. D_ENGINE_WRITE_GOLDEN=1 rewrites the file instead, so
 * that the diff can be reviewed.
 */
import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import path from "node:path";
import { ROOT, readText } from "../../../test/support/paths.ts";

/** `file` is relative to the repository root. */
export function assertGolden(file: string, text: string): void {
  const full = path.join(ROOT, file);
  if (process.env["D_ENGINE_WRITE_GOLDEN"] === "1") writeFileSync(full, text);
  assert.equal(text, readText(full), `${file} is out of date: run with D_ENGINE_WRITE_GOLDEN=1 to regenerate it`);
}
