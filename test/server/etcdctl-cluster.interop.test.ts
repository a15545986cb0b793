/**
 * Tests operator workflows with etcdctl against three server processes: querying all members,
 * transferring leadership, taking a snapshot, and starting a new server from it.
 */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import path from "node:path";
import { test } from "node:test";
import { Servers } from "../../src/server/test/servers.ts";
import { etcdctl } from "../../src/server/test/etcdctl.ts";
import { isInstalled } from "../../src/server/test/wire.ts";
import { CLI } from "../support/paths.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

const SKIP = isInstalled("etcdctl") ? false : "etcdctl is not installed";

/** @guarantee etcd-clients */
void test("operator commands work against three members of this server", { skip: SKIP, timeout: 90_000 }, async (context) => {
  const directory = temporaryDirectory();
  const servers = await Servers.start(context, "ours", 3, { flags: () => ["--election-timeout", "1500"] });
  const runAt = async (addresses: readonly string[], ...args: readonly string[]): Promise<string> => {
    const { code, out } = await etcdctl(addresses.join(","), args);
    assert.equal(code, 0, out);
    return out;
  };
  const run = (...args: readonly string[]): Promise<string> => runAt(servers.addresses, ...args);
  const asLines = (out: string): readonly string[] => out.trimEnd().split("\n");
  for (let i = 0; i < 20; i++) await run("put", `k${i % 7}`, `v${i}`);
  await run("del", "k3");

  const members = asLines(await run("member", "list")).map((line) => line.split(", "));
  assert.deepEqual(members.map(([, state, name]) => [state, name]).toSorted(), [
    ["started", "n1"],
    ["started", "n2"],
    ["started", "n3"],
  ]);
  assert.deepEqual(members.map(([, , , , url]) => url!.replace("http://", "")).toSorted(), servers.addresses.toSorted());
  // Query one member, which must know all the others.
  const queryEndpoints = servers.addresses.slice(1, 2);
  assert.equal(asLines(await runAt(queryEndpoints, "endpoint", "health", "--cluster")).length, 3);
  const leaders = async (): Promise<readonly string[]> => {
    const statuses = asLines(await runAt(queryEndpoints, "endpoint", "status", "--cluster")).map((line) => line.split(", "));
    assert.equal(statuses.length, 3);
    return statuses.filter(([, , , , isLeader]) => isLeader === "true").map(([, id]) => id!);
  };
  for (const [id] of members) {
    assert.match(await run("move-leader", id!), new RegExp(`to ${id}\\n|does not need`));
    assert.deepEqual(await leaders(), [id]);
  }
  // The members may have applied different revisions. A linearizable read on each brings them
  // level.
  for (const address of servers.addresses) await runAt([address], "get", "k1");
  const hashes = asLines(await runAt(queryEndpoints, "endpoint", "hashkv", "--cluster")).map((line) => line.split(", ")[1]);
  assert.equal(hashes.length, 3);
  assert.equal(new Set(hashes).size, 1);
  await run("compaction", "10");
  await run("defrag", "--cluster");
  assert.equal(await run("alarm", "list"), "");

  const file = path.join(directory, "backup");
  await runAt(queryEndpoints, "snapshot", "save", file);
  const runCli = (...args: readonly string[]): string => {
    const { status, stdout, stderr } = spawnSync(process.execPath, [CLI, ...args], {
      encoding: "utf8",
      env: { PATH: process.env["PATH"] },
    });
    assert.equal(status, 0, stderr);
    return stdout;
  };
  assert.equal((JSON.parse(runCli("snapshot", "status", file, "--output", "json")) as { revision: number }).revision, 22);
  const before = await run("get", "", "--prefix", "-w", "fields", "--rev", "22");
  await servers.stop(0, "SIGKILL");
  const unhealthy = await etcdctl(servers.addresses.join(","), ["endpoint", "health", "--command-timeout", "8s"]);
  assert.equal(unhealthy.code, 1);
  assert.equal([...unhealthy.out.matchAll(/is healthy/g)].length, 2);
  assert.equal([...unhealthy.out.matchAll(/is unhealthy/g)].length, 1);

  // A server started from the snapshot must have the data at the same revisions.
  const restored = await Servers.start(context, "ours", 1, {
    prepare: (dataDir, cluster) =>
      runCli(
        "snapshot",
        "restore",
        file,
        "--bump-revision",
        "0",
        "--name",
        "n1",
        "--initial-cluster",
        cluster,
        "--data-dir",
        dataDir,
      ),
  });
  const after = await etcdctl(restored.addresses[0]!, ["get", "", "--prefix", "-w", "fields", "--rev", "22"]);
  const withoutHeaders = (out: string): string => out.replaceAll(/"(ClusterID|MemberID|RaftTerm)" : \d+\n/g, "");
  assert.equal(withoutHeaders(after.out), withoutHeaders(before));
});
