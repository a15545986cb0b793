import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";

/** The limit that an error must name, by the first word of its call. */
const LIMITS: Readonly<Record<string, RegExp>> = {
  txn: /at most 128 .*limits\.maxTxnOps/,
  request: /at most 1572864 bytes.*limits\.maxRequestBytes/,
  keys: /at most 65536 elements/,
  bulk: /at most 100000 elements/,
  payloads: /268435456 bytes together/,
  payload: /1048576 bytes/,
  flow: /may have 10000 jobs|limits\.maxRequestBytes/,
  cached: /8 MiB|8388608 bytes/,
  message: /at most \d+ bytes/,
  list: /(at most|1 to) \d+/,
};

test("input past a limit is rejected within a heap of 256 MB, with the limit that applies", async () => {
  const program = fileURLToPath(new URL("oversized-input-process.ts", import.meta.url));
  const { stdout } = await promisify(execFile)(process.execPath, ["--max-old-space-size=256", program]);
  const outcomes = stdout.trim().split("\n");
  for (const line of outcomes) {
    const { name, code, message } = JSON.parse(line) as Record<"name" | "code" | "message", string>;
    assert.ok(code === "INVALID_ARGUMENT" && LIMITS[name.split(":")[0]!]!.test(message), line);
  }
  assert.ok(outcomes.length > 30);
});
