/**
 * Buckets whose conditional writes are flawed, from the start or after a move. Each scenario rejects if a guarantee is violated.
 */
import assert from "node:assert/strict";
import { EngineError } from "../../src/errors.ts";
import { DISK_DIRECTORY } from "../../src/testing/simulated/sim-disk.ts";
import { SimDeployment, type SimReplica } from "./discovery-deployment.ts";
import { expectRoles, withBucket } from "./discovery-scenarios.ts";
import { interposeServer, type SimServer } from "./flawed-stores.ts";
import type { Scenarios } from "./scenario-tests.ts";

const STORE_FILE = `${DISK_DIRECTORY}/verified-store`;

async function deployPair(seed: number): Promise<{ deployment: SimDeployment; server: SimServer; pair: readonly SimReplica[] }> {
  const deployment = new SimDeployment(withBucket(seed, false));
  const server = interposeServer(deployment.bucket);
  await deployment.scaleTo(2);
  await expectRoles(deployment, 2, 0);
  await deployment.scheduler.advance(2_000);
  return { deployment, server, pair: deployment.running };
}

function restart(deployment: SimDeployment, replicas: readonly SimReplica[]): readonly SimReplica[] {
  for (const replica of replicas) deployment.crash(replica);
  return replicas.map(({ disk, name }) => deployment.start({ disk, name }));
}

async function expectRejected(deployment: SimDeployment, replicas: readonly SimReplica[], reason: RegExp): Promise<void> {
  const hasRun = (replica: SimReplica): boolean => replica.raft() !== undefined || replica.engine !== undefined;
  await deployment.until("the replicas fail", () => replicas.every((replica) => hasRun(replica) || !replica.process.alive));
  for (const replica of replicas) {
    assert.ok(!hasRun(replica), `${replica.name} started although it had to fail`);
    assert.ok(EngineError.is(replica.openError, "UNSUPPORTED"), String(replica.openError));
    assert.match(replica.openError.message, reason);
  }
}

/** Partitions a pair whose store is flawed. The deployment's checks fail if both sides serve. */
async function expectDistrust(deployment: SimDeployment, pair: readonly SimReplica[]): Promise<void> {
  const warnings: string[] = [];
  for (const { engine, process } of pair)
    process.deliver(() => void engine!.maintenance.status().then((status) => warnings.push(status.warnings.join())));
  await deployment.until("both report their status", () => warnings.length === 2);
  deployment.network.partition(
    pair.map(({ name }) => name),
    [],
  );
  const partitionedAt = deployment.scheduler.now;
  await deployment.scheduler.advance(15_000);
  for (const { name, wroteAt } of pair) assert.ok(wroteAt <= partitionedAt, `${name} trusted a flawed tiebreak`);
  for (const warning of warnings) assert.match(warning, /the discovery bucket is failing: .* ignores conditional writes/);
  for (const { logs } of pair) assert.match(logs.join("\n"), /failed to verify the discovery bucket/);
  deployment.network.heal();
  await deployment.settle();
}

export const SCENARIOS: Scenarios = {
  /** @guarantee discovery */
  "a bucket whose conditional write is not atomic starts no cluster": async (seed) => {
    for (const [flaw, reason] of [
      ["checks early", /accepts both of two overlapping/],
      ["stores losers", /stores the loser/],
    ] as const) {
      const deployment = new SimDeployment(withBucket(seed));
      interposeServer(deployment.bucket).flaw = flaw;
      await expectRejected(deployment, [deployment.start(), deployment.start()], reason);
      assert.deepEqual([...deployment.bucket.objects.keys()], [], "a replica wrote although it had to fail");
    }
  },

  "a correct bucket passes the probe although requests fail or land late": async (seed) => {
    const deployment = new SimDeployment(withBucket(seed, false));
    interposeServer(deployment.bucket);
    Object.assign(deployment.bucket, { failureRate: 0.1, lateRate: 0.1, lateMs: [0, 200] });
    await deployment.scaleTo(4);
  },

  /** @guarantee discovery */
  "old and new disks reject a flawed server to which the bucket was moved": async (seed) => {
    for (const change of ["endpoint", "timestamps", "no record", "damaged record"] as const) {
      const { deployment, server, pair } = await deployPair(seed);
      for (const replica of pair) deployment.crash(replica);
      await deployment.scheduler.advance(1_000);
      const { objects } = deployment.bucket;
      server.flaw = "checks early";
      if (change === "endpoint") server.endpoint = "https://second.test/";
      else if (change === "timestamps") for (const [name, bytes] of objects) objects.set(name, bytes.slice());
      else for (const { disk } of pair) disk.fileSystem.remove(STORE_FILE);
      if (change === "damaged record") for (const { disk } of pair) disk.fileSystem.open(STORE_FILE, "create").close();
      const rejected = [...restart(deployment, pair), deployment.start()];
      await expectRejected(deployment, rejected, /accepts both/);

      for (const replica of rejected) replica.openError = undefined;
      server.flaw = undefined;
      restart(deployment, pair);
      await deployment.settle();
      assert.equal(deployment.clusters.length, 1);
    }
  },

  "a restart on a verified store waits for no probe": async (seed) => {
    const { deployment, server, pair } = await deployPair(seed);
    server.stallsProbes = true;
    restart(deployment, pair);
    await deployment.settle();
  },

  /** @guarantee discovery */
  "a pair that restarts on a server that was replaced in place trusts no tiebreak": async (seed) => {
    const { deployment, server, pair } = await deployPair(seed);
    server.flaw = "ignores conditions";
    const restarted = restart(deployment, pair);
    await deployment.settle();
    await expectDistrust(deployment, restarted);
    await expectRejected(deployment, restart(deployment, restarted), /ignores conditional writes/);
  },
};
