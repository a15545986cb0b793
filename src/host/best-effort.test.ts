import assert from "node:assert/strict";
import { constants } from "node:os";
import { test } from "node:test";
import { getSystemErrorName } from "node:util";
import { systemErrorCode } from "./best-effort.ts";

test("every error of the operating system has its name, even if Node.js has none", { skip: process.platform === "win32" }, () => {
  const numbers: Record<string, number> = { ...constants.errno };
  for (const number of Object.values(numbers)) {
    const reported = getSystemErrorName(-number);
    for (const code of [reported, "UNKNOWN"]) assert.equal(numbers[systemErrorCode({ code, errno: -number })!], number, reported);
  }
  assert.equal(systemErrorCode({ code: "UNKNOWN", errno: -4094 }), "UNKNOWN");
  assert.equal(systemErrorCode({ code: "CORRUPT", errno: -1 }), "CORRUPT");
});
