import assert from "node:assert/strict";
import { test } from "node:test";
import { isDeepStrictEqual } from "node:util";
import type { LogRecord } from "../../../client/settings.ts";
import { parseSegmentNumber } from "../../../storage/log/segment.ts";
import { ObservedCluster } from "../../../../test/simulation/observed-cluster.ts";
import { DISK_DIRECTORY } from "../../../testing/simulated/sim-disk.ts";
import { flipSimBit } from "../../../testing/test/sim-files.ts";
import type { FaultyNode } from "../../../testing/test/faulty-cluster.ts";

const VALUE = "acknowledged";

/**
 * Three stopped members. The write is only on the disks of `leader` and `damaged`, and has a
 * flipped bit on the latter.
 */
async function afterCorruption(ifWiped: "fail" | "replace", stop: "close" | "crash") {
  const logs: LogRecord[] = [];
  const engine = { electionTimeoutMs: 300, heartbeatMs: 30, ifWiped, log: (record: LogRecord) => void logs.push(record) };
  const cluster = new ObservedCluster({ seed: 3, nodes: 3, engine });
  const { scheduler, nodes } = cluster;
  const until = async (condition: () => boolean): Promise<void> => {
    const deadline = scheduler.now + 30_000;
    while (!condition()) await scheduler.advance(10).then(() => assert.ok(scheduler.now < deadline, String(condition)));
  };
  const call = async <T>(node: FaultyNode, run: (engine: NonNullable<FaultyNode["engine"]>) => Promise<T>): Promise<T> => {
    let result: Promise<T> | undefined;
    scheduler.after(0, () => {
      const running = run(node.engine!);
      const settled = (): unknown => (result = running);
      running.then(settled, settled);
    });
    await until(() => result !== undefined);
    return result!;
  };
  const allReady = (): Promise<void> => until(() => nodes.every((node) => node.engine?.state.kind === "ready"));
  for (const node of nodes) cluster.start(node);
  await allReady();
  const leader = nodes.find((node) => node.engine!.isLeader())!;
  const [damaged, lagging] = nodes.filter((node) => node !== leader) as [FaultyNode, FaultyNode];
  cluster.crash(lagging);
  await call(leader, (client) => client.put("key", VALUE));
  if (stop === "close") await call(damaged, (client) => client.close());
  cluster.crash(damaged);
  cluster.crash(leader);
  const { fileSystem } = damaged.disk;
  const path = fileSystem
    .paths()
    .findLast((filePath) => parseSegmentNumber(filePath.slice(DISK_DIRECTORY.length + 1)) !== undefined)!;
  flipSimBit(fileSystem, path, Buffer.from(fileSystem.contents(path)).lastIndexOf(VALUE), 0);
  /** Returns the member's files in the given directory, by name. */
  const files = (directory = DISK_DIRECTORY): Record<string, string> =>
    Object.fromEntries(
      fileSystem
        .paths()
        .filter((filePath) => filePath.startsWith(`${directory}/`) && !/spare|\.tmp$/.test(filePath))
        .map((filePath) => [filePath.slice(directory.length), Buffer.from(fileSystem.contents(filePath)).toString("base64")]),
    );
  const quarantined = (): readonly string[] => [
    ...new Set(fileSystem.paths().flatMap((filePath) => /^.*\/corrupt-\w+/.exec(filePath) ?? [])),
  ];
  return { cluster, leader, damaged, lagging, logs, until, call, allReady, files, quarantined };
}

for (const stop of ["close", "crash"] as const) {
  test(`after a ${stop}, a member whose last write has a flipped bit does not start, and the write survives`, async () => {
    const { cluster, leader, damaged, lagging, until, call } = await afterCorruption("fail", stop);
    cluster.start(damaged);
    cluster.start(lagging);
    await until(() => damaged.openError !== undefined);
    assert.match(damaged.openError!.message, /is corrupt at byte \d+.*start with ifWiped: "replace"/);
    await cluster.scheduler.advance(3_000);
    cluster.start(leader);
    await until(() => lagging.engine?.state.kind === "ready");
    assert.equal((await call(lagging, (client) => client.get("key")))?.text(), VALUE);
  });
}

/** @guarantee corruption-detection */
test("a corrupt member keeps its files in place until a quorum of the others admits its replacement", async () => {
  const { cluster, leader, damaged, lagging, logs, until, call, allReady, files, quarantined } = await afterCorruption(
    "replace",
    "close",
  );
  const before = files();
  cluster.start(damaged);
  cluster.start(lagging);
  await cluster.scheduler.advance(20_000);
  assert.equal(damaged.engine?.state.kind, "starting");
  assert.equal(lagging.engine?.state.kind, "noQuorum");
  assert.deepEqual(files(), before);
  assert.ok(logs.some(({ level, message }) => level === "error" && message.startsWith("the data directory is corrupt")));

  cluster.start(leader);
  await allReady();
  await until(() => cluster.inspect(damaged)!.raft!.isVoter());
  assert.deepEqual(
    quarantined().map((directory) => files(directory)),
    [before],
  );
  assert.equal((await call(damaged, (client) => client.get("key", { consistency: "eventual" })))?.text(), VALUE);
});

/** @guarantee corruption-detection */
test("a power failure at any step of the replacement loses no file, and the next start finishes it", async () => {
  for (let operations = 0, lostPower = true; lostPower; operations++) {
    const { cluster, leader, damaged, lagging, until, allReady, files, quarantined } = await afterCorruption("replace", "close");
    const before = files();
    lostPower = false;
    damaged.disk.losePowerAfter(operations, () => {
      lostPower = true;
      cluster.crash(damaged);
      cluster.start(damaged);
    });
    for (const node of [leader, damaged, lagging]) cluster.start(node);
    await until(() => lostPower || cluster.inspect(damaged)?.raft !== undefined);
    damaged.disk.fileSystem.clearFaults();
    await allReady();
    assert.ok(
      quarantined().some((directory) => isDeepStrictEqual(files(directory), before)),
      `after ${operations} operations`,
    );
  }
});
