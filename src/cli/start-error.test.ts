/** Tests the startup errors of `serve`. A configuration mistake must leave nothing behind. */
import assert from "node:assert/strict";
import { existsSync, mkdirSync, readdirSync, writeFileSync } from "node:fs";
import path from "node:path";
import { test } from "node:test";
import { EngineError } from "../errors.ts";
import { EXIT, ExitError } from "./exit.ts";
import { translateOptionNames, toStartupError } from "./start-error.ts";
import { run } from "./test/run-cli.ts";
import { temporaryDirectory } from "../../test/support/temporary-directory.ts";

test("errors name CLI settings instead of engine options", () => {
  assert.equal(
    translateOptionNames("a `bootstrap` list cannot change its membership"),
    "a initial-cluster cannot change its membership",
  );
  assert.equal(
    translateOptionNames("electionTimeoutMs: at least three times heartbeatMs"),
    "election-timeout: at least three times heartbeat-interval",
  );
});

test("a startup error does not claim that something may have been applied", () => {
  const failed = new EngineError(
    "DISK_FAILED",
    "disk failure: x",
    { operation: "write", path: "x", errno: "EIO" },
    { mayHaveApplied: true },
  );
  const reported = toStartupError(failed);
  assert.ok(reported instanceof ExitError);
  assert.deepEqual([reported.code, reported.message], [EXIT.rejected, "disk failure: x"]);
  const other = new Error("no engine's");
  assert.equal(toStartupError(other), other);
});

test("a server with an invalid certificate does not bootstrap a cluster", async () => {
  const dataDir = path.join(temporaryDirectory(), "data");
  const { code, stderr } = await run([
    ...["serve", "--data-dir", dataDir, "--listen-client-urls", "https://127.0.0.1:0"],
    ...["--cert-file", "/nowhere/cert.pem", "--key-file", "/nowhere/key.pem"],
  ]);
  assert.equal(code, EXIT.usage);
  assert.match(stderr, /cert-file: not PEM data or a readable file/);
  assert.equal(existsSync(dataDir), false);
});

test("an etcd data directory is rejected and left untouched", async () => {
  const dataDir = temporaryDirectory();
  mkdirSync(path.join(dataDir, "member", "wal"), { recursive: true });
  const { code, stderr } = await run(["serve", "--data-dir", dataDir, "--listen-client-urls", "http://127.0.0.1:0"]);
  assert.equal(code, EXIT.rejected);
  assert.match(stderr, /contains the data of an etcd that has run.*etcdctl snapshot save/);
  assert.deepEqual(readdirSync(dataDir), ["member"]);
});

test("a data directory that is a file is rejected, with its path in the error", async () => {
  const file = path.join(temporaryDirectory(), "file");
  writeFileSync(file, "");
  const { code, stderr } = await run(["serve", "--data-dir", file, "--listen-client-urls", "http://127.0.0.1:0"]);
  assert.equal(code, EXIT.usage);
  assert.ok(stderr.includes(JSON.stringify(file).slice(1, -1)), stderr);
  assert.doesNotMatch(stderr, /sync-time|may have been applied/);
});
