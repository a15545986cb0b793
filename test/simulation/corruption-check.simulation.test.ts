/** Tests detecting and repairing a diverged member, in virtual time. */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { Engine } from "../../src/engine/engine.ts";
import { internalsOf } from "../../src/engine/engine-internals.ts";
import type { Table } from "../../src/core/kv/table/table.ts";
import { recordsOf } from "../../src/core/kv/unversioned/unversioned-store.ts";
import { CORRUPTION_CHECKS } from "./profiles.ts";
import { buildSimulator } from "./mutants/mutant-bundle.ts";
import { FaultyCluster, type FaultyNode } from "../../src/testing/test/faulty-cluster.ts";
import { firstIfShort, slowTest } from "../support/depth.ts";

const CHECK_MS = 5_000;
const CORRUPT = { code: "UNAVAILABLE", details: { reason: "corrupt" } };

class CheckedCluster {
  // The observer is off because it would report the divergence before the members do.
  readonly cluster: FaultyCluster = new FaultyCluster({
    seed: 1,
    nodes: 3,
    engine: { timeoutMs: 20_000 },
    node: { corruptionCheckMs: CHECK_MS },
  });

  /** Starts all members and writes some data. */
  async start(): Promise<void> {
    const { nodes } = this.cluster;
    for (const node of nodes) this.cluster.start(node);
    await this.waitUntil(() => nodes.every(({ engine }) => engine?.state.kind === "ready"));
    for (let i = 0; i < 50; i++) await this.callOn(nodes[i % 3]!, (engine) => engine.put(`k/${i}`, "a value"));
  }

  async waitUntil(condition: () => boolean): Promise<void> {
    const { scheduler } = this.cluster;
    const deadline = scheduler.now + 60_000;
    while (!condition()) {
      assert.ok(
        scheduler.now < deadline,
        `timed out after a minute: ${this.cluster.nodes.map(({ engine }) => engine?.state.kind).join(" ")}`,
      );
      await scheduler.advance(20);
    }
  }

  /** Makes a call on a member while advancing time. */
  async callOn<T>(node: FaultyNode, call: (engine: Engine) => Promise<T>): Promise<T> {
    let outcome: { readonly value: T } | { readonly error: unknown } | undefined;
    node.process!.deliver(() => {
      call(node.engine!).then(
        (value) => (outcome = { value }),
        (error: unknown) => (outcome = { error }),
      );
    });
    await this.waitUntil(() => outcome !== undefined);
    if ("error" in outcome!) throw outcome.error;
    return outcome!.value;
  }

  get leader(): FaultyNode {
    return this.cluster.nodes.find(({ engine }) => engine?.isLeader() === true)!;
  }

  get follower(): FaultyNode {
    return this.cluster.nodes.find((node) => node !== this.leader)!;
  }

  /** Flips one bit of one value in a member's memory. */
  damage(node: FaultyNode): void {
    const table: Table = this.cluster.inspect(node)!.machine!.table;
    table.value(table.find(new TextEncoder().encode("k/7")))[0]! ^= 4;
  }

  readText(node: FaultyNode, consistency: "linearizable" | "lease" | "eventual"): Promise<string | undefined> {
    return this.callOn(node, async (engine) => (await engine.get("k/7", { consistency }))?.text());
  }
}

/** @guarantee identical-members */
test("a diverged member is detected, serves none of its data, and is repaired on request", async () => {
  const fixture = new CheckedCluster();
  await fixture.start();
  const { cluster, leader, follower } = fixture;
  await cluster.scheduler.advance(3 * CHECK_MS);
  assert.ok(
    cluster.nodes.every(({ engine }) => engine?.state.kind === "ready"),
    "identical data raises no alarm",
  );
  fixture.damage(follower);
  assert.notEqual(await fixture.readText(follower, "linearizable"), "a value");
  await fixture.waitUntil(() => follower.engine?.state.kind === "corrupt");
  for (const consistency of ["linearizable", "lease", "eventual"] as const)
    await assert.rejects(fixture.readText(follower, consistency), CORRUPT);
  await assert.rejects(
    fixture.callOn(follower, (engine) => engine.compareAndSwap("k/7", "a value", "b")),
    CORRUPT,
  );
  assert.deepEqual((await fixture.callOn(follower, (engine) => engine.maintenance.status())).alarms, ["CORRUPT"]);
  assert.equal(follower.engine!.health().ready, false);
  const corruptMembers = (): readonly string[] => internalsOf(leader.engine!)!.status.node.corruptMembers;
  assert.deepEqual(corruptMembers(), [follower.engine!.memberId], "the other members know of the divergence");
  await fixture.callOn(leader, (engine) => engine.put("k/8", "later"));

  // A restart does not fix it.
  cluster.crash(follower);
  cluster.start(follower);
  await fixture.waitUntil(() => follower.engine?.state.kind === "corrupt");
  await assert.rejects(fixture.readText(follower, "eventual"), CORRUPT);

  const other = cluster.nodes.find((node) => node !== leader && node !== follower)!;
  await fixture.callOn(other, (engine) => engine.cluster.repair(follower.engine!.memberId));
  await fixture.waitUntil(() => follower.engine?.state.kind === "ready");
  assert.equal(await fixture.readText(follower, "eventual"), "a value");
  assert.deepEqual(corruptMembers(), []);
  await cluster.scheduler.advance(3 * CHECK_MS);
  assert.equal(follower.engine?.state.kind, "ready");
  assert.deepEqual((await fixture.callOn(follower, (engine) => engine.maintenance.status())).alarms, []);
  await fixture.callOn(other, (engine) => engine.cluster.repair(follower.engine!.memberId));
});

for (const isBusy of firstIfShort([false, true])) {
  /** @guarantee identical-members */
  test(`a member whose jobs differ is detected and repaired at an unchanged revision ${isBusy ? "while busy" : "while idle"}`, async () => {
    const fixture = new CheckedCluster();
    await fixture.start();
    const { cluster, leader, follower } = fixture;
    await fixture.callOn(leader, (engine) => engine.queue("parked").add("the payload", { id: "job" }));
    const produce = async (engine: Engine): Promise<void> => {
      const queue = engine.queue("busy", { keepCompleted: { maxCount: 5 } });
      queue.work(() => {});
      for (;;) {
        await queue.add({});
        await new Promise<void>((resolve) => leader.process!.applicationClock.setTimer(20, resolve));
      }
    };
    if (isBusy) leader.process!.deliver(() => void produce(leader.engine!));
    await cluster.scheduler.advance(CHECK_MS);
    assert.ok(cluster.nodes.every(({ engine }) => engine?.state.kind === "ready"));
    const findPayload = (): Buffer | undefined => {
      const { unversioned } = cluster.inspect(follower)!.machine!;
      const values = [...recordsOf(unversioned)].flatMap((ref) => (ref === 0 ? [] : [unversioned.value(ref)]));
      return values
        .map(({ buffer, byteOffset, length }) => Buffer.from(buffer, byteOffset, length))
        .find((value) => value.includes("the payload"));
    };
    const value = findPayload()!;
    value.write("our", value.indexOf("the payload"));
    await fixture.waitUntil(() => follower.engine?.state.kind === "corrupt");
    await fixture.callOn(leader, (engine) => engine.cluster.repair(follower.engine!.memberId));
    await cluster.scheduler.advance(CHECK_MS + 100);
    assert.deepEqual([follower.engine?.state.kind, findPayload() !== undefined], ["ready", true]);
    assert.equal(cluster.inspect(follower)!.machine!.revision, 51);
  });
}

/** @guarantee identical-members */
test("a diverged leader transfers leadership and is repaired while others write", async () => {
  const fixture = new CheckedCluster();
  await fixture.start();
  const { cluster, leader: damaged } = fixture;
  fixture.damage(damaged);
  await fixture.waitUntil(
    () => damaged.engine?.state.kind === "corrupt" && fixture.leader !== undefined && fixture.leader !== damaged,
  );
  const { leader } = fixture;
  let written = 0;
  let isStopped = false;
  leader.process!.deliver(() => {
    void (async () => {
      while (!isStopped) await leader.engine!.put(`later/${written++ % 20}`, "x".repeat(1_000));
    })();
  });
  await fixture.callOn(damaged, (engine) => engine.cluster.repair(engine.memberId));
  const writtenDuringRepair = written;
  assert.ok(writtenDuringRepair > 0);
  isStopped = true;
  await fixture.waitUntil(() => damaged.engine?.state.kind === "ready");
  assert.equal(await fixture.readText(damaged, "linearizable"), "a value");
  await cluster.scheduler.advance(3 * CHECK_MS);
  const hashes = new Set<number>();
  for (const node of cluster.nodes) hashes.add((await fixture.callOn(node, (engine) => engine.maintenance.hash())).hash);
  assert.equal(hashes.size, 1);
});

test("a watch on a diverged member waits, and continues once the member is repaired", async () => {
  const fixture = new CheckedCluster();
  await fixture.start();
  const { follower, leader } = fixture;
  const received: string[] = [];
  follower.process!.deliver(() => {
    void (async () => {
      for await (const batch of follower.engine!.watch("k/7"))
        if (batch.kind === "events")
          for (const event of batch.events) received.push(event.kind === "put" ? event.kv.text() : event.kind);
    })();
  });
  fixture.damage(follower);
  await fixture.waitUntil(() => follower.engine?.state.kind === "corrupt");
  await fixture.callOn(leader, (engine) => engine.put("k/7", "one"));
  await fixture.cluster.scheduler.advance(1_000);
  assert.deepEqual(received, []);
  await fixture.callOn(leader, (engine) => engine.cluster.repair(follower.engine!.memberId));
  await fixture.callOn(leader, (engine) => engine.put("k/7", "two"));
  await fixture.waitUntil(() => received.length === 2);
  assert.deepEqual(received, ["one", "two"]);
});

/** @guarantee identical-members */
slowTest("members that are repeatedly repaired while others fail lose nothing and uphold every invariant", async () => {
  // Their data is actually correct, so the observer can keep comparing it.
  const { simulate, close } = await buildSimulator([
    {
      file: "node/membership/integrity/corruption-check.ts",
      find: "this.#options.onChecked(localHash === majorityHash);",
      replace: `if (this.#round.round > 20) this.#options.onChecked(true);
      else if (this.#round.round % 4 === 0 && raft.configuration.members[(this.#round.round / 4) % 3]?.id === raft.id) {
        this.#options.onChecked(false);
        this.repair(raft);
      }`,
    },
    {
      file: "../test/simulation/simulation.ts",
      find: 'if (state?.kind === "corrupt") throw',
      replace: "if (Date.now() === 0) throw",
    },
  ]);
  try {
    for (let seed = 1; seed <= 5; seed++) await simulate({ seed, profile: CORRUPTION_CHECKS });
  } finally {
    await close();
  }
});
