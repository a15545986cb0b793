import { decodeText } from "../host/text.ts";
import assert from "node:assert/strict";
import { test } from "node:test";
import { jsonBytes, formatBytes, escapeControlChars, formatSize, formatTable, formatRows } from "./output.ts";

const bytes = (text: string): Uint8Array => new TextEncoder().encode(text);

test("text is printed verbatim, and binary data is marked", () => {
  for (const text of ["", "a", "größe ✓", "\uFEFFmarked", "\0", "\uFFFD"]) {
    assert.equal(decodeText(bytes(text)), text);
    assert.equal(jsonBytes(bytes(text)), text);
  }
  for (const other of [Uint8Array.of(0xff), Uint8Array.of(0xc0, 0x80), Uint8Array.of(0xed, 0xa0, 0x80)]) {
    assert.equal(decodeText(other), undefined);
    assert.equal(formatBytes(other), `0x${Buffer.from(other).toString("hex")}`);
    assert.deepEqual(jsonBytes(other), { base64: Buffer.from(other).toString("base64") });
  }
});

test("control characters are escaped on a terminal", () => {
  assert.equal(escapeControlChars("a\u001B]0;title\u0007\u009Bx\r\n\tb\u007F"), "a\\x1b]0;title\\x07\\x9bx\\x0d\n\tb\\x7f");
});

test("sizes and tables are human-readable", () => {
  assert.deepEqual([0, 1_023, 1_024, 1_572_864, 5 * 2 ** 30].map(formatSize), [
    "0 B",
    "1023 B",
    "1.00 KiB",
    "1.50 MiB",
    "5.00 GiB",
  ]);
  assert.equal(
    formatTable([
      ["name", "x"],
      ["a", "bb"],
      ["longer", ""],
    ]),
    "name    x\na       bb\nlonger\n",
  );
});

test("a job's ID or a limiter's key cannot forge a row", () => {
  assert.equal(formatRows([["a\nb", 1]]), '"a\\nb"  1\n');
});
