/**
 * Runs etcd's own end-to-end tests against this server: the user, role and snapshot tests, or at a depth above 2 all of
 * them, in shards. The known failures in known-failures.ts are skipped. The tests use the real etcdctl and
 * etcdutl, and launch an `etcd` executable, which here is a wrapper script for this server. ETCD_AUTH_TESTS is the path
 * of a copy of their Go module, compiled by scripts/install-peers.sh.
 */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdirSync, symlinkSync, writeFileSync } from "node:fs";
import path from "node:path";
import { test } from "node:test";
import { CliProcess } from "../../src/cli/test/processes.ts";
import { CLI } from "../support/paths.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { DEPTH } from "../support/depth.ts";
import { ETCD_SUITE_FAILURES } from "./known-failures.ts";

const { ETCD_AUTH_TESTS: MODULE, NEWEST_ETCDCTL, NEWEST_ETCDUTL } = process.env;
const IS_COMPLETE = DEPTH > 2;
const SHARDS = 16;
/** The tests ask for the version, to choose the names of flags. The variables select etcd's defaults. Cheap hashes save time. */
const SCRIPT = `#!/bin/sh
if [ "$1" = --version ]; then echo "etcd Version: 3.7.0"; exit; fi
export D_ENGINE_LOG_FORMAT=json D_ENGINE_AUTO_COMPACTION_RETENTION=0
exec "${process.execPath}" "${CLI}" serve --bcrypt-cost 4 "$@"
`;

const TIMEOUT_MINUTES = IS_COMPLETE ? 19 : 9;
/** The tests that run by default, in each of the two packages. */
const DEFAULT_TESTS = { common: /Auth|^TestUser|Role/, e2e: /Auth|^TestCtlV3Snapshot|^TestIssue6361$/ };

interface Selection {
  readonly title: string;
  readonly packageName: string;
  readonly includes: (test: string, position: number) => boolean;
}

const SELECTIONS = Object.entries(DEFAULT_TESTS).flatMap(([packageName, pattern]): Selection[] => {
  if (!IS_COMPLETE) return [{ title: packageName, packageName, includes: (name) => pattern.test(name) }];
  return Array.from({ length: SHARDS }, (_, shard) => ({
    title: `${packageName}, shard ${shard + 1} of ${SHARDS}`,
    packageName,
    includes: (_name, position) => position % SHARDS === shard,
  }));
});

/** Returns the known failures, as patterns for -test.skip. */
function knownFailures(): readonly string[] {
  return ETCD_SUITE_FAILURES.flatMap(({ tests }) => tests).map((name) =>
    name.replaceAll("*", ".*").replaceAll(/[^/]+/g, "^$&$$"),
  );
}

for (const { title, packageName, includes } of SELECTIONS) {
  const skip =
    [MODULE, NEWEST_ETCDCTL, NEWEST_ETCDUTL].includes(undefined) &&
    "ETCD_AUTH_TESTS, NEWEST_ETCDCTL or NEWEST_ETCDUTL is not set";
  void test(`etcd's own tests pass: ${title}`, { skip, timeout: TIMEOUT_MINUTES * 60_000 }, async (context) => {
    const binDirectory = temporaryDirectory();
    writeFileSync(path.join(binDirectory, "etcd"), SCRIPT, { mode: 0o755 });
    symlinkSync(NEWEST_ETCDCTL!, path.join(binDirectory, "etcdctl"));
    symlinkSync(NEWEST_ETCDUTL!, path.join(binDirectory, "etcdutl"));
    // Some tests leave a data directory where they run, and all look for ../fixtures.
    const cwd = path.join(binDirectory, packageName);
    mkdirSync(cwd);
    symlinkSync(path.join(MODULE!, "fixtures"), path.join(binDirectory, "fixtures"));
    const program = path.join(MODULE!, packageName, "auth-tests");
    const listed = execFileSync(program, ["-test.list=.", `-bin-dir=${binDirectory}`], { cwd, encoding: "utf8" });
    const selected = (listed.match(/^Test\w+$/gm) ?? []).filter(includes);
    const known = knownFailures();
    const flags = [
      "-test.v",
      `-test.timeout=${TIMEOUT_MINUTES - 1}m`,
      `-test.run=^(${selected.join("|")})$`,
      `-test.skip=${known.join("|")}`,
      `-bin-dir=${binDirectory}`,
    ];
    const tests = new CliProcess(context, flags, { command: [program], cwd });
    const code = await tests.exited;
    const testsWithResult = (result: string): string[] => tests.stdout.match(new RegExp(`(?<=^--- ${result}: )\\S+`, "gm")) ?? [];
    // Go reports a test as passed even if all of its subtests were skipped.
    const hasSubtest = (name: string, result: string): boolean => tests.stdout.includes(`--- ${result}: ${name}/`);
    const vacuous = testsWithResult("PASS").filter((name) => hasSubtest(name, "SKIP") && !hasSubtest(name, "PASS"));
    const [passed, failed] = [testsWithResult("PASS").filter((name) => !vacuous.includes(name)), testsWithResult("FAIL")];
    const partial = passed.filter((name) => known.some((each) => each.startsWith(`^${name}$/`)));
    const counts = {
      passed: passed.length - partial.length,
      "passed without their known failing subtests": partial.length,
      "known failures, not run": selected.filter((name) => known.some((each) => new RegExp(each).test(name))).length,
      "skipped by the suite": testsWithResult("SKIP").length + vacuous.length,
      failed: failed.length,
    };
    context.diagnostic(JSON.stringify({ counts: { tests: selected.length, ...counts } }));
    const errors = tests.stdout.match(/Error Trace:[^]*?Test:.*/g) ?? [];
    assert.deepEqual(
      [code, failed],
      [0, []],
      `exit status ${code}, failed: ${failed.join(", ")}\n${errors.join("\n")}\n${tests.stdout.slice(-20_000)}`,
    );
    assert.equal(
      Object.values(counts).reduce((sum, count) => sum + count),
      selected.length,
      "a test has no result",
    );
    // A shard may consist of known failures.
    if (!IS_COMPLETE) assert.notEqual(passed.length, 0);
  });
}
