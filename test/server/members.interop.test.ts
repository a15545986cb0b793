/** Tests the member list and leadership transfer with etcd's own clients. */
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { test } from "node:test";
import { isInstalled } from "../../src/server/test/wire.ts";
import { ServedCluster } from "../../src/server/test/served-cluster.ts";

const GO_PROGRAM = process.env["ETCD_GO_CLIENT"];

function run(program: string, args: readonly string[]): Promise<{ readonly code: number | null; readonly out: string }> {
  const child = spawn(program, args, { stdio: ["ignore", "pipe", "pipe"] });
  let out = "";
  for (const stream of [child.stdout, child.stderr]) stream.on("data", (chunk: Buffer) => (out += chunk.toString()));
  return new Promise((resolve, reject) => child.once("error", reject).once("close", (code) => resolve({ code, out })));
}

void test(
  "etcdctl transfers leadership",
  { skip: !isInstalled("etcdctl") && "etcdctl is not installed", timeout: 60_000 },
  async (context) => {
    const cluster = await ServedCluster.start(context);
    await Promise.all([...cluster.engines.values()].map((engine) => cluster.waitForUrls(engine)));
    for (const engine of cluster.engines.values()) await engine.waitReady();
    const endpoints = [...cluster.servers.values()].map(({ addresses }) => addresses[0]).join(",");
    const target = [...cluster.engines.values()].find((engine) => !engine.isLeader())!;
    const { code, out } = await run("etcdctl", ["--endpoints", endpoints, "move-leader", target.memberId]);
    assert.equal(code, 0, out);
    assert.match(out, new RegExp(`Leadership transferred from [0-9a-f]+ to ${target.memberId.replace(/^0+/, "")}`));
  },
);

void test(
  "Go's client discovers all endpoints from any one of them",
  { skip: GO_PROGRAM === undefined && "ETCD_GO_CLIENT is not set", timeout: 60_000 },
  async (context) => {
    const cluster = await ServedCluster.start(context);
    await Promise.all([...cluster.engines.values()].map((engine) => cluster.waitForUrls(engine)));
    for (const { addresses } of cluster.servers.values())
      assert.deepEqual(await run(GO_PROGRAM!, ["sync", addresses[0]!]), { code: 0, out: "ok\n" });
  },
);
