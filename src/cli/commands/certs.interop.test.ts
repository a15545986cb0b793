/** Tests certificates from `d-engine cert` with a real etcdctl. */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import path from "node:path";
import { test } from "node:test";
import { run } from "../test/run-cli.ts";
import { NAMES, SecureCluster } from "../test/secure-cluster.ts";
import { temporaryDirectory } from "../../../test/support/temporary-directory.ts";

const NO_ETCDCTL = spawnSync("etcdctl", ["version"]).status === 0 ? false : "etcdctl is not installed";

test("etcdctl works with a generated client certificate", { timeout: 120_000, skip: NO_ETCDCTL }, async (context) => {
  const directory = temporaryDirectory();
  await run(["cert", "create", ...NAMES.map((name) => `${name}=127.0.0.1`), "app", "--dir", path.join(directory, "certs")]);
  const cluster = await SecureCluster.start(context, directory);
  assert.equal(cluster.etcdctl("put", "a", "b"), "OK\n");
  assert.equal(cluster.etcdctl("get", "a", "--print-value-only"), "b\n");
  assert.equal(cluster.etcdctl("member", "list").trimEnd().split("\n").length, 3);
});
