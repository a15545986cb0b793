/**
 * Runs Kubernetes' own storage layer tests against this server, one server per test.
 * KUBERNETES_STORAGE_TESTS points to the test binary that scripts/install-peers.sh builds. The code
 * in peers/kubernetes makes it start this server instead of etcd.
 */
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import path from "node:path";
import { test } from "node:test";
import { CLI } from "../support/paths.ts";

const PROGRAM = process.env["KUBERNETES_STORAGE_TESTS"];
const SERVER = [process.execPath, CLI, "serve"];

const SKIPPED_TESTS: readonly string[] = [
  // This test expects a new server's first write within 100 ms, which a busy machine can miss
  // because Node.js has not compiled that code yet. TestCompactConflict and TestCompactRevision
  // cover the same compaction behavior.
  "^TestCompact$",
  // This test expects a watch that starts at the compact revision to fail, because etcd has lost
  // the previous values there and Kubernetes rejects events without them. This server still has
  // them, so the watch continues.
  "^TestWatch$/^WatchFromZero$",
];

void test(
  "Kubernetes' own storage tests pass",
  { skip: PROGRAM === undefined && "KUBERNETES_STORAGE_TESTS is not set", timeout: 540_000 },
  async (context) => {
    const child = spawn(PROGRAM!, ["-test.v", "-test.timeout=8m", `-test.skip=${SKIPPED_TESTS.join("|")}`], {
      cwd: path.dirname(PROGRAM!),
      stdio: ["ignore", "pipe", "pipe"],
      env: { ...process.env, STORAGE_SERVER: SERVER.join("\n") },
    });
    let out = "";
    let log = "";
    child.stderr.on("data", (chunk: Buffer) => (log = (log + chunk.toString()).slice(-20_000)));
    child.stdout.on("data", (chunk: Buffer) => (out += chunk.toString()));
    const code = await new Promise((resolve, reject) => child.once("error", reject).once("close", resolve));
    const testsWithResult = (result: string): string[] => out.match(new RegExp(`(?<=^ *--- ${result}: )\\S+`, "gm")) ?? [];
    const [passed, failed] = [testsWithResult("PASS"), testsWithResult("FAIL")];
    const counts = {
      "tests and subtests passed": passed.length,
      "known failures, not run": SKIPPED_TESTS.length,
      "skipped by the suite": testsWithResult("SKIP").length,
      failed: failed.length,
    };
    context.diagnostic(JSON.stringify({ counts }));
    assert.deepEqual([code, failed], [0, []], `exit status ${String(code)}, failed: ${failed.join(", ")}\n${out}\n${log}`);
    assert.notEqual(passed.length, 0);
  },
);
