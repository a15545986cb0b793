/** Replicas that only dial, and what a replica says while it waits. Each scenario rejects if a guarantee is violated. */
import assert from "node:assert/strict";
import { internalsOf } from "../../src/engine/engine-internals.ts";
import { HEALTHY_LINK } from "../../src/testing/simulated/sim-network.ts";
import { explainClosed } from "../../src/transport/socket-errors.ts";
import { call, deploy, expectWrite, isolate, startReady } from "./availability-scenarios.ts";
import { SimDeployment, type DeploymentOptions, type SimReplica } from "./discovery-deployment.ts";
import { expectWaiting, withBucket } from "./discovery-scenarios.ts";
import type { Scenarios } from "./scenario-tests.ts";

const DIALER = { onlyDials: true } as const;
const WARNING_MS_MAX = 10_000;

function lightLoad(seed: number): DeploymentOptions {
  return { ...withBucket(seed), maxRequestGapMs: 300 };
}

/** Cuts the replica off from its peers, but not from the bucket. */
function partition(deployment: SimDeployment, replica: SimReplica): void {
  isolate(deployment, [replica]);
  deployment.bucket.cutOff.clear();
}

/** Replaces each of the replicas with a new one, as a rolling deployment does. */
async function replace(deployment: SimDeployment, replicas: readonly SimReplica[]): Promise<readonly SimReplica[]> {
  const successors: SimReplica[] = [];
  for (const old of replicas) {
    successors.push(await startReady(deployment));
    deployment.stop(old);
    await deployment.until(`${old.name} has stopped`, () => !old.process.alive);
  }
  return successors;
}

/** Appends the messages and gaps that the replica receives to `events`. */
function listen(deployment: SimDeployment, replica: SimReplica, events: string[]): Promise<void> {
  return call(deployment, replica, () => {
    const subscription = replica.engine!.channel<string>("news").subscribe();
    const read = async (): Promise<void> => {
      for await (const event of subscription) events.push(event.kind === "message" ? event.data : "gap");
    };
    read().catch(() => {}); // It ends with the engine.
    return subscription.ready();
  });
}

/** Returns a check that each replica gets a message from every other one. */
async function subscribe(deployment: SimDeployment, replicas: readonly SimReplica[]): Promise<() => Promise<void>> {
  const received: string[] = [];
  for (const replica of replicas) await listen(deployment, replica, received);
  return async () => {
    received.length = 0;
    for (const replica of replicas) await call(deployment, replica, () => replica.engine!.channel("news").publish(replica.name));
    await deployment.scheduler.advance(200);
    assert.equal(
      received.filter((event) => event !== "gap").length,
      replicas.length ** 2,
      `messages were lost: ${received.join()}`,
    );
  };
}

async function expectWarning(deployment: SimDeployment, replica: SimReplica, cause: RegExp): Promise<void> {
  await deployment.scheduler.advance(WARNING_MS_MAX - 100);
  assert.match(replica.warnings.join("\n"), cause, `${replica.name} waits in silence: ${replica.warnings.join()}`);
  deployment.stop(replica);
  await deployment.until(`${replica.name} gives up`, () => replica.abortError !== undefined);
  assert.match(replica.abortError!.message, cause);
}

const DIAL_ONLY: Scenarios = {
  /** @guarantee discovery */
  "replicas that only dial follow a deployment that replaces every voter": async (seed) => {
    const deployment = await deploy(2, { ...lightLoad(seed), truncatesLog: seed % 2 === 0 });
    let voters = await replace(deployment, deployment.running);
    await deployment.scheduler.advance(5_000);
    const dialers = [await startReady(deployment, DIALER), await startReady(deployment, DIALER)];
    for (const dialer of dialers) deployment.competeForLock(dialer, { ttlMs: 3_000, holdMs: 200 });
    const exchange = await subscribe(deployment, dialers);
    for (let round = 0; round < 2; round++) {
      await exchange();
      voters = await replace(deployment, voters);
      for (const dialer of dialers) await expectWrite(deployment, dialer, 1_000);
    }
    if (seed % 2 === 0) assert.ok(dialers[0]!.raft()!.firstIndex > 2, "no snapshot was needed");
    await (
      await subscribe(deployment, deployment.running)
    )();
    for (const replica of [voters[0]!, dialers[0]!]) {
      const { members } = await call(deployment, replica, () => replica.engine!.maintenance.getDiagnostics());
      assert.deepEqual(
        members.map(({ error }) => error),
        [undefined, undefined, undefined, undefined],
      );
    }
    deployment.crash(deployment.leader);
    for (const dialer of dialers) await expectWrite(deployment, dialer, 5_000);
    await exchange();
    for (const dialer of dialers) deployment.stop(dialer);
    await deployment.settle();
    assert.ok(deployment.leader.raft()!.configuration.members.every(({ peerAddress }) => peerAddress !== ""));
    assert.deepEqual(
      deployment.replicas.flatMap(({ warnings }) => warnings),
      [],
      "a routine deployment warned",
    );
  },

  "a replica that only dials catches up without losing its leader": async (seed) => {
    const deployment = await deploy(1, { ...lightLoad(seed), hasBackup: false });
    await replace(deployment, deployment.running);
    // Large entries make the log arrive in several parts, the first of which lack the current leader.
    for (let i = 0; i < 6; i++)
      await call(deployment, deployment.leader, () => deployment.leader.engine!.put("large", new Uint8Array(600_000)));
    await replace(deployment, deployment.running);
    deployment.network.setFaults({ ...HEALTHY_LINK, bytesPerMs: 5_000 });
    const dialer = await startReady(deployment, DIALER);
    assert.doesNotMatch(dialer.logs.join(), /no leader/, "it has lost its leader");
  },

  "a replica that only dials finds a cluster whose members were replaced while it was cut off": async (seed) => {
    const deployment = await deploy(2, lightLoad(seed));
    const voters = deployment.running;
    const dialer = await startReady(deployment, DIALER);
    partition(deployment, dialer);
    await replace(deployment, voters);
    deployment.network.heal();
    await expectWrite(deployment, dialer, 5_000);
    deployment.crash(dialer);
    await replace(deployment, deployment.running);
    const restarted = await startReady(deployment, { ...DIALER, disk: dialer.disk });
    assert.equal(restarted.engine!.memberId, dialer.engine!.memberId);
    await deployment.settle();
  },

  "messages between replicas that only dial are not lost in silence": async (seed) => {
    const deployment = await deploy(2, lightLoad(seed));
    const [from, to] = [await startReady(deployment, DIALER), await startReady(deployment, DIALER)];
    const events: string[] = [];
    await listen(deployment, to, events);
    partition(deployment, to);
    await call(deployment, from, () => from.engine!.channel("news").publish("lost"));
    await deployment.scheduler.advance(100);
    deployment.network.heal();
    await deployment.scheduler.advance(2_000);
    await call(deployment, from, () => from.engine!.channel("news").publish("next"));
    await deployment.scheduler.advance(100);
    assert.match(events.join(), /^(gap,)+next$/);
  },

  /** @guarantee discovery */
  "a replica that only dials neither starts, keeps nor succeeds a cluster": async (seed) => {
    const deployment = new SimDeployment(lightLoad(seed));
    const dialer = deployment.start(DIALER);
    await expectWaiting(deployment, [dialer], /only dials does not start one/);
    assert.equal(dialer.warnings.length, 1);
    const voter = await startReady(deployment);
    await deployment.settle();
    deployment.stop(voter);
    await deployment.until("the last voter has sealed", () => !voter.process.alive, 1_500);
    assert.equal(voter.closeError, undefined);
    await deployment.scheduler.advance(15_000);
    assert.match(dialer.logs.join("\n"), /will rejoin[^]*only dials does not start one/);
    deployment.stop(dialer);
    await deployment.until("the survivor has closed", () => !dialer.process.alive);
    await expectWaiting(deployment, [deployment.start({ ...DIALER, disk: dialer.disk })], /only dials does not start one/);
    deployment.start();
    await deployment.settle();
    assert.equal(deployment.claims.length, 2);
  },

  "a replica that only dials does not end a cluster that has lost its voter": async (seed) => {
    const deployment = await deploy(1, { ...lightLoad(seed), ifQuorumLost: "recover" });
    const voter = deployment.leader;
    await startReady(deployment, DIALER);
    deployment.crash(voter);
    deployment.start(DIALER);
    await deployment.scheduler.advance(90_000);
    deployment.start({ disk: voter.disk });
    await deployment.settle();
    assert.equal(deployment.clusters.length, 1, "the cluster was replaced");
  },

  "a replica that only dials does not inherit the vote of a namesake": async (seed) => {
    const deployment = await deploy(2, lightLoad(seed));
    const dead = deployment.running.find((replica) => replica !== deployment.leader)!;
    deployment.crash(dead);
    await expectWrite(deployment, deployment.running[0]!, 3_000);
    const dialer = await startReady(deployment, { ...DIALER, memberName: dead.name });
    await deployment.scheduler.advance(2_000);
    const self = internalsOf(dialer.engine!)!.status.node.members.members.find(({ id }) => id === dialer.engine!.memberId)!;
    assert.deepEqual([self.role, self.promotable], ["learner", false], "it may vote");
  },
};

const WAITS: Scenarios = {
  /** @guarantee discovery */
  "a replica warns of a bucket that fails or hangs": async (seed) => {
    const deployment = new SimDeployment(lightLoad(seed));
    deployment.bucket.isDown = true;
    await expectWarning(deployment, deployment.start(), /waiting for a cluster: list failed/);
    deployment.bucket.stall = () => "before";
    await expectWarning(deployment, deployment.start(), /s3:\/\/simulated does not respond/);
  },

  /** @guarantee discovery */
  "a replica warns if the network fails in either direction": async (seed) => {
    const deployment = await deploy(2, lightLoad(seed));
    const outbound = deployment.start();
    partition(deployment, outbound);
    await expectWarning(deployment, outbound, /r1:7000: no answer; r2:7000: no answer.*can reach each other/);
    deployment.firewalled.add("inbound");
    await expectWarning(
      deployment,
      deployment.start({ name: "inbound" }),
      /does not reach this replica at inbound:7000.*listen: false/,
    );
  },

  "a slow start logs its last step, and prints no warning": async (seed) => {
    const deployment = await deploy(1, lightLoad(seed));
    deployment.bucket.maxLatencyMs = 750;
    deployment.network.setFaults({ ...HEALTHY_LINK, delayMinMs: 250, delayMaxMs: 300 });
    const replica = deployment.start();
    await deployment.scheduler.advance(100);
    replica.process.pause();
    await deployment.scheduler.advance(WARNING_MS_MAX);
    replica.process.resume();
    await deployment.until("it is ready", () => replica.engine !== undefined);
    assert.deepEqual(replica.warnings, [], "a routine deployment warned");
    assert.match(replica.logs.join(), /still starting after 10 seconds/);
    assert.doesNotMatch(replica.logs.join(), /waiting for a cluster/, "a routine deployment warned");
  },

  "a replica that has found its leader does not start over because another one joins": async (seed) => {
    const deployment = await deploy(2, lightLoad(seed));
    // The leader's first message then arrives while the replica reads the addresses in the bucket.
    deployment.network.setFaults({ ...HEALTHY_LINK, delayMinMs: 60, delayMaxMs: 90 });
    deployment.bucket.maxLatencyMs = 150;
    const joiners: SimReplica[] = [];
    for (; joiners.length < 5; await deployment.scheduler.advance(400)) joiners.push(deployment.start());
    await deployment.until("all are ready", () => joiners.every(({ engine }) => engine !== undefined));
    for (const { logs } of joiners) assert.doesNotMatch(logs.join("\n"), /^leader [^]*^closed/m);
  },

  "a wrong join key is rejected, unless the address may be stale and the cluster may be replaced": async (seed) => {
    const deployment = await deploy(1, lightLoad(seed));
    const alert = Object.assign(new Error(), { code: "ERR_SSL_TLSV1_ALERT_DECRYPT_ERROR" });
    deployment.requestProblem = explainClosed(alert.code, alert, { isTlsHandshake: true, hasJoinKey: true });
    const replica = deployment.start();
    await deployment.until("it is rejected", () => replica.openError !== undefined, 1_500);
    assert.match(replica.openError!.message, /do not accept the join key/);
    deployment.crash(deployment.leader);
    const successor = deployment.start({ abandonCluster: deployment.clusters[0] });
    await deployment.until("the cluster is replaced", () => successor.engine !== undefined);
  },
};

export const SCENARIOS: Scenarios = { ...DIAL_ONLY, ...WAITS };
