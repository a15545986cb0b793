/**
 * Runs etcd's own end-to-end tests of users and roles with this server. They start the program
 * `etcd` of a folder, which is a script for this server here, and use the real etcdctl.
 * ETCD_AUTH_TESTS names a copy of their module, in which scripts/install-peers.sh has compiled them.
 */
import assert from "node:assert/strict";
import { symlinkSync, writeFileSync } from "node:fs";
import path from "node:path";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { Program, temporaryDirectory } from "../cli/test/processes.ts";

const { ETCD_AUTH_TESTS: MODULE, NEWEST_ETCDCTL } = process.env;
const MAIN = fileURLToPath(new URL("../cli/main.js", import.meta.url));
/** The tests ask for the version, to choose the names of flags. Cheap hashes save time. */
const SCRIPT = `#!/bin/sh
if [ "$1" = --version ]; then echo "etcd Version: 3.7.0"; exit; fi
exec "${process.execPath}" "${MAIN}" serve --bcrypt-cost 4 "$@"
`;

/** The names of the tests about auth, in each of the two packages. */
const WANTED = { common: "Auth|^TestUser|Role", e2e: "Auth" } as const;

const LEFT_OUT: readonly string[] = [
  // These tests add a user with an empty password and without `no_password`, which this server refuses.
  // serve.auth-logins.integration.test.ts checks what the last two check of certificates.
  "^TestUserAdd_Simple$//^no_password_without_noPassword_set$",
  "^TestCtlV3AuthCertCN$",
  "^TestCtlV3AuthCertCNAndUsername$",
  // The test fills a quota of 5 KiB. The smallest quota of this server is 1 MiB.
  "^TestAuthAlarm$",
  // Both save a snapshot, and then read it with etcd's own tool, which does not know our format.
  "^TestCtlV3AuthSnapshot(JWT)?$",
  // The test starts etcdctl 400 times and allows 40 seconds, which a busy machine exceeds.
  "^TestCtlV3AuthCertCNWithWithConcurrentOperation$",
  // The test is about the header :authority, and reads the log of Go's HTTP/2 server.
  "^TestAuthority$",
  // These tests are about certificates between members, and wait for the text of Go's TLS errors.
  // cli/config/allowed-certificates.integration.test.ts checks the same settings.
  "^TestEtcdPeer(CN|MultiCN|Name)Auth$",
];

for (const [folder, wanted] of Object.entries(WANTED)) {
  const skip =
    (MODULE === undefined || NEWEST_ETCDCTL === undefined) && "ETCD_AUTH_TESTS and NEWEST_ETCDCTL name no tests and no etcdctl";
  void test(`etcd's own tests of auth pass: ${folder}`, { skip, timeout: 540_000 }, async (context) => {
    const programs = temporaryDirectory(context);
    writeFileSync(path.join(programs, "etcd"), SCRIPT, { mode: 0o755 });
    symlinkSync(NEWEST_ETCDCTL!, path.join(programs, "etcdctl"));
    const cwd = path.join(MODULE!, folder);
    const flags = [
      "-test.v",
      "-test.timeout=8m",
      `-test.run=${wanted}`,
      `-test.skip=${LEFT_OUT.join("|")}`,
      `-bin-dir=${programs}`,
    ];
    const tests = new Program(context, flags, { command: [path.join(cwd, "auth-tests")], cwd });
    const code = await tests.ended;
    const named = (result: string): string[] => tests.stdout.match(new RegExp(`(?<=^--- ${result}: )\\S+`, "gm")) ?? [];
    context.diagnostic(
      `${named("PASS").length} of etcd's tests have passed, and ${named("SKIP").length} have skipped themselves`,
    );
    assert.deepEqual([code, named("FAIL")], [0, []], tests.stdout.slice(-20_000));
    assert.notEqual(named("PASS").length, 0);
  });
}
