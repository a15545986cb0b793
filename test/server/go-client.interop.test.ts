/**
 * Exercises this server through Go's clientv3, including its locks, elections and software
 * transactional memory. The same tests run against a real etcd, if installed, to validate their
 * expectations. ETCD_GO_CLIENT points to the binary built from peers/go.
 */
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { test } from "node:test";
import { startEtcd } from "../../src/server/test/servers.ts";
import { isInstalled, startServed } from "../../src/server/test/wire.ts";

const PROGRAM = process.env["ETCD_GO_CLIENT"];
const NO_PROGRAM = PROGRAM === undefined && "ETCD_GO_CLIENT is not set";

async function run(address: string): Promise<readonly [code: unknown, out: string]> {
  const child = spawn(PROGRAM!, [address], { stdio: ["ignore", "pipe", "ignore"] });
  let out = "";
  child.stdout.on("data", (chunk: Buffer) => (out += chunk.toString()));
  const code = await new Promise((resolve, reject) => child.once("error", reject).once("close", resolve));
  return [code, out];
}

/** @guarantee etcd-clients */
void test("Go programs work as with etcd", { skip: NO_PROGRAM, timeout: 90_000 }, async (context) => {
  const { address } = await startServed(context);
  assert.deepEqual(await run(address), [0, "ok\n"]);
});

void test(
  "the Go programs' expectations hold for etcd",
  { skip: NO_PROGRAM || (!isInstalled("etcd") && "etcd is not installed"), timeout: 90_000 },
  async (context) => {
    assert.deepEqual(await run(await startEtcd(context)), [0, "ok\n"]);
  },
);
