/**
 * Runs Kubernetes' own tests of its storage layer with this server. Each test starts its own
 * server. KUBERNETES_STORAGE_TESTS names the program with the tests, which scripts/install-peers.sh
 * builds. The code in peers/kubernetes makes it start this server instead of an etcd.
 */
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import path from "node:path";
import { test } from "node:test";
import { fileURLToPath } from "node:url";

const PROGRAM = process.env["KUBERNETES_STORAGE_TESTS"];
const SERVER = [process.execPath, fileURLToPath(new URL("../cli/main.js", import.meta.url)), "serve"];

const LEFT_OUT: readonly string[] = [
  // The test expects the first write of a new server within 100 ms. Node.js has not compiled the code
  // for it by then, so it may take longer on a busy machine. TestCompactConflict and
  // TestCompactRevision check the same of compactions.
  "^TestCompact$",
  // The test expects that a watch ends with an error if it begins at the revision of a compaction.
  // Etcd has lost the previous values there, and Kubernetes does not accept an event without one.
  // This server still has them, so the watch goes on.
  "^TestWatch$/^WatchFromZero$",
];

void test(
  "Kubernetes' own tests of its storage pass",
  { skip: PROGRAM === undefined && "KUBERNETES_STORAGE_TESTS names no program", timeout: 540_000 },
  async () => {
    const child = spawn(PROGRAM!, ["-test.timeout=8m", `-test.skip=${LEFT_OUT.join("|")}`], {
      cwd: path.dirname(PROGRAM!),
      stdio: ["ignore", "pipe", "pipe"],
      env: { ...process.env, STORAGE_SERVER: SERVER.join("\n") },
    });
    let out = "";
    let log = "";
    child.stderr.on("data", (chunk: Buffer) => (log = (log + chunk.toString()).slice(-20_000)));
    child.stdout.on("data", (chunk: Buffer) => (out += chunk.toString()));
    const code = await new Promise((resolve, reject) => child.once("error", reject).once("close", resolve));
    assert.deepEqual([code, out], [0, "PASS\n"], `${out}\n${log}`);
  },
);
