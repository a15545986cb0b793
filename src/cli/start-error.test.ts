/** Tests the startup errors of `serve`. A configuration mistake must leave nothing behind. */
import assert from "node:assert/strict";
import { existsSync, mkdirSync, readdirSync, writeFileSync } from "node:fs";
import path from "node:path";
import { test } from "node:test";
import { EngineError, spellerOf } from "../errors.ts";
import { SETTINGS } from "../options/server-settings.ts";
import { EXIT, ExitError } from "./exit.ts";
import { toStartupError } from "./start-error.ts";
import { ETCD_FLAGS } from "./test/etcd-flags.ts";
import { run } from "./test/run-cli.ts";
import { temporaryDirectory } from "../../test/support/temporary-directory.ts";
import { optionNamesOf } from "./config/given-names.ts";

test("an error spells each option as the operator has given it, or else as a flag", async () => {
  const check = ["config", "check", "--data-dir", temporaryDirectory()];
  const byFlag = await run([...check, "--election-timeout=100", "--heartbeat-interval=90"]);
  assert.match(byFlag.stderr, /--election-timeout: must be at least three times --heartbeat-interval \(90\)/);
  const file = path.join(temporaryDirectory(), "config.yml");
  writeFileSync(file, "election-timeout: 100\nheartbeat: 90ms\n");
  const byFile = await run([...check, "--config-file", file]);
  assert.match(byFile.stderr, / election-timeout: must be at least three times heartbeat /);
  const names = optionNamesOf(new Map([["if-wiped", { value: "fail", source: "D_ENGINE_IF_WIPED" }]]));
  assert.equal(spellerOf({ optionNames: names })("ifWiped", "replace"), "D_ENGINE_IF_WIPED=replace");
  assert.deepEqual(
    [names["peer"], names["peer.tls"], names["backup"]],
    ["--peer-listen", "--peer-tls-cert-file", "--backup-url"],
  );
  for (const [option, name] of Object.entries(optionNamesOf(new Map())))
    assert.ok(!name.startsWith("--") || SETTINGS.some((setting) => `--${setting.name}` === name), `${option} is ${name}`);
});

test("a value that looks like an option is quoted as it is", async () => {
  const file = path.join(temporaryDirectory(), "heartbeatMs");
  writeFileSync(file, "");
  assert.match((await run(["config", "check", "--data-dir", file])).stderr, /--data-dir: .*heartbeatMs is a file/);
});

test("a startup error does not claim that something may have been applied", () => {
  const failed = new EngineError(
    "DISK_FAILED",
    "disk failure: x",
    { operation: "write", path: "x", errno: "EIO" },
    { mayHaveApplied: true },
  );
  const reported = toStartupError(failed, {});
  assert.ok(reported instanceof ExitError);
  assert.deepEqual([reported.code, reported.message], [EXIT.rejected, "disk failure: x"]);
  const other = new Error("no engine's");
  assert.equal(toStartupError(other, {}), other);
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

test("etcd's duration flags accept every Go duration that is not negative, and an error names its flag", async () => {
  const durations = SETTINGS.filter(({ kind }) => kind === "duration");
  const names = [...durations.flatMap(({ name, aliases = [] }) => [name, ...aliases]), "auto-compaction-retention"];
  assert.ok(names.includes("warning-unary-request-duration"));
  const base = ["config", "check", "--data-dir", temporaryDirectory(), "--listen-peer-urls", "http://127.0.0.1:2380"];
  for (const name of names) {
    const isEtcdDuration = ETCD_FLAGS.some((flag) => flag.name === name && flag.kind === "duration");
    const backup = name.startsWith("backup-") ? ["--backup-url", "s3://bucket/prefix"] : [];
    for (const value of ["0s", "1ns", "1us", "1500us", "1.1s", "+.5h", "2562047h", "-1s"]) {
      const { code, stderr } = await run([...base, ...backup, `--${name}=${value}`]);
      const description = `--${name}=${value}: ${stderr}`;
      if (isEtcdDuration && value !== "-1s") assert.equal(code, EXIT.ok, description);
      if (code !== EXIT.ok) assert.ok(code === EXIT.usage && stderr.includes(name), description);
      assert.doesNotMatch(stderr, /[a-z]Ms\b/, description);
    }
  }
});
