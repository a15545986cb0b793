/**
 * The situation behind each bug in etcd's robustness track record (tests/robustness/README.md in etcd 3.7.4),
 * applied to our engine. Each scenario has a mutant of our code that it must detect.
 */
import assert from "node:assert/strict";
import type { Watch, WatchBatch } from "../../../src/client/watch.ts";
import { HEALTHY_LINK } from "../../../src/testing/simulated/sim-network.ts";
import type { Edit } from "../mutants/mutant-bundle.ts";
import { SIMULATOR_MUTANTS } from "../mutants/mutants.ts";
import { ScenarioCluster, VALUE } from "./scenario-cluster.ts";

export interface Scenario {
  /** The issue or pull request in etcd-io/etcd. */
  readonly issue: number;
  readonly name: string;
  readonly mutant: readonly Edit[];
  run(): Promise<void>;
}

/** These have no scenario. They are panics in etcd, for which it lists no reproduction. */
export const OMITTED_ISSUES: readonly number[] = [18_055, 20_271];

const CRASH_POINTS_MAX = 1_000;
const ALL = { all: true } as const;

const mutant = (name: string): readonly Edit[] => SIMULATOR_MUTANTS.find((each) => each.name === name)!.edits;
const edit = (file: string, find: string, replace: string): Edit => ({ file, find, replace });
const onCluster = (scenario: (cluster: ScenarioCluster) => Promise<void>) => (): Promise<void> =>
  new ScenarioCluster().run(scenario);
const sequence = (from: number, through: number): number[] => Array.from({ length: through - from + 1 }, (_, i) => from + i);

/** Few crash points follow the removal of a segment, and a crash there only may lose what was moved out of it. */
const RECLAIM_SEEDS = 4;

/** Repeats a scenario with a crash at each file operation, until it returns false because there are no more. */
function atEachCrashPoint(
  nodes: number,
  scenario: (cluster: ScenarioCluster, point: number) => Promise<boolean>,
  seeds = 1,
): () => Promise<void> {
  return async () => {
    for (let seed = 1; seed <= seeds; seed++) {
      let point = 0;
      const attempt = (cluster: ScenarioCluster): Promise<boolean> => scenario(cluster, point);
      while (await new ScenarioCluster(nodes, seed).run(attempt)) assert.ok(++point < CRASH_POINTS_MAX);
      if (point === 0) throw new Error("no crash was injected");
    }
  };
}

/** Reads a watch up to its first batch at or after `revision`. */
async function readThrough(watch: Watch, revision: number, pause?: () => Promise<void>): Promise<WatchBatch[]> {
  const batches = [];
  for await (const batch of watch) {
    batches.push(batch);
    if (batch.revision >= revision) break;
    await pause?.();
  }
  return batches;
}

/** Returns the revision of each event. */
const revisionsOf = (batches: readonly WatchBatch[]): number[] =>
  batches.flatMap((batch) => (batch.kind === "events" ? batch.events.map(() => batch.revision) : []));

async function assertDeletionDelivered(watch: Watch, revision: number): Promise<void> {
  const last = (await readThrough(watch, revision)).at(-1)!;
  assert.deepEqual([last.revision, last.kind === "events" && last.events.map(({ kind }) => kind)], [revision, ["delete"]]);
}

export const SCENARIOS: readonly Scenario[] = [
  {
    issue: 13_766,
    name: "members agree on the revision after a crash under load",
    mutant: mutant("a store marks an entry as applied before it has the entry's changes"),
    run: atEachCrashPoint(3, async (cluster, point) => {
      await cluster.write(40);
      await cluster.sleep(200);
      const load = (async (): Promise<void> => {
        for (let round = 0; round < 8; round++) await cluster.write(5);
      })();
      const hasCrashed = await cluster.crashDuring(cluster.follower, point, () => load);
      await load;
      assert.equal(await cluster.assertConverged(), 81);
      return hasCrashed;
    }),
  },
  {
    issue: 14_370,
    name: "a single member keeps every acknowledged write through a crash",
    mutant: mutant("the disk confirms a log group that it has not synced"),
    run: atEachCrashPoint(1, async (cluster, point) => {
      const { engine } = cluster;
      let acknowledged = 0;
      const hasCrashed = await cluster.crashDuring(cluster.leader, point, async () => {
        for (; acknowledged < 30; acknowledged++) await engine.put(`k/${acknowledged}`, "v");
      });
      // crashDuring() forces appends onto the disk thread, so also crash right after a write without it.
      await cluster.engine.put(`k/${acknowledged++}`, "v");
      cluster.crash(cluster.leader);
      await cluster.startAll();
      for (let i = 0; i < acknowledged; i++) assert.ok(await cluster.engine.get(`k/${i}`), `write ${i} was lost`);
      return hasCrashed;
    }),
  },
  {
    issue: 14_571,
    name: "a member that learns of auth from a snapshot applies its users' writes",
    mutant: [edit("core/kv/snapshots/auth-records.ts", "yield* authStore;", "")],
    run: onCluster(async (cluster) => {
      const { engine, follower } = cluster;
      cluster.isolate(follower);
      await engine.auth.addRole({ name: "writer", permissions: [{ access: "readwrite", target: { prefix: "app/" } }] });
      await engine.auth.addUser({ name: "root", roles: ["root"] });
      await engine.auth.addUser({ name: "alice", roles: ["writer"] });
      await engine.auth.enable();
      await cluster.forceSnapshot(follower);
      for (const node of cluster.nodes) await node.engine!.as("alice").put(`app/${node.name}`, "v");
      assert.deepEqual(await follower.engine!.auth.status(), await engine.auth.status());
      await cluster.assertConverged();
    }),
  },
  {
    issue: 14_685,
    // The store's segment rewrite takes the place of etcd's defragmentation.
    name: "a crash while disk space is reclaimed changes neither the revision nor the data",
    mutant: [edit("storage/records/segment-store.ts", "    this.sync();\n    reader.close();", "    reader.close();")],
    run: atEachCrashPoint(
      3,
      async (cluster, point) => {
        const { engine, follower } = cluster;
        await engine.put("kept", VALUE);
        for (let round = 0; round < 4; round++) await cluster.write(20);
        await cluster.sleep(200);
        const { fileSystem } = follower.disk;
        const segments = fileSystem.paths().filter((file) => file.includes("store"));
        const reclaimed = engine.maintenance.compact(82).then(() => cluster.write(20));
        const hasCrashed = await cluster.crashDuring(follower, point, () => reclaimed);
        await reclaimed;
        assert.equal(await cluster.assertConverged(), 102);
        assert.ok(hasCrashed || segments.some((file) => !fileSystem.exists(file)), "no segment was reclaimed");
        return hasCrashed;
      },
      RECLAIM_SEEDS,
    ),
  },
  {
    issue: 15_220,
    name: "a progress notification does not overtake the events of a lagging watch",
    mutant: mutant("a lagging watch is sent progress that it has not made"),
    run: onCluster(async (cluster) => {
      const last = await cluster.write(300);
      await cluster.assertConverged();
      const watch = cluster.follower.engine!.watch(ALL, { fromRevision: 2, progressMs: 0 });
      await watch.ready();
      const requested = watch.requestProgress();
      let delivered = 1;
      for await (const { kind, revision } of watch) {
        assert.equal(revision, kind === "events" ? ++delivered : delivered);
        if (kind === "progress") break;
      }
      await requested;
      assert.equal(delivered, last);
    }),
  },
  {
    issue: 15_271,
    name: "a watch does not go back in time when its member installs a snapshot after a partition",
    mutant: mutant("a watch receives duplicate events after a snapshot"),
    run: onCluster(async (cluster) => {
      const { follower } = cluster;
      const revisions: number[] = [];
      const read = async (): Promise<void> => {
        for await (const batch of follower.engine!.watch(ALL, { fromRevision: 2 })) revisions.push(...revisionsOf([batch]));
      };
      const partition = async (): Promise<void> => {
        await cluster.write(10);
        await cluster.until(() => revisions.length >= 10);
        await cluster.forceSnapshot(follower);
        const last = await cluster.write(1);
        await cluster.until(() => revisions.includes(last));
        assert.deepEqual(revisions, sequence(2, last));
      };
      await Promise.race([read().then(() => assert.fail("the watch ended")), partition()]);
    }),
  },
  {
    issue: 17_247,
    name: "watches that replay recent transactions receive each event once",
    mutant: [
      edit("client/watches/feed.ts", 'if (type === "events" && entry.revision <= deliveredRevision) {', "if (false) {"),
      edit(
        "core/kv/watches/cohort.ts",
        "member.nextRevision = this.#activeRevision;",
        "member.nextRevision = this.#activeRevision - 1;",
      ),
    ],
    run: onCluster(async (cluster) => {
      const last = 30;
      const write = async (): Promise<void> => {
        await cluster.engine.txn({ success: [{ put: "a", value: VALUE }, { put: "b", value: VALUE }, { range: ALL }] });
      };
      const replays = [];
      for (let revision = 2; revision <= last; revision++) {
        await write();
        replays.push(readThrough(cluster.nodes[revision % 3]!.engine!.watch(ALL, { fromRevision: 2 }), last));
      }
      const expected = sequence(2, last).flatMap((revision) => [revision, revision]);
      for (const batches of await Promise.all(replays)) assert.deepEqual(revisionsOf(batches), expected);
    }),
  },
  {
    issue: 17_529,
    name: "a starved watch receives every event, or fails with COMPACTED before a gap",
    mutant: mutant("a watch misses the revision at which it fell behind"),
    run: onCluster(async (cluster) => {
      const { engine } = cluster;
      const [slow, stalled] = [engine.watch(ALL), engine.watch({ prefix: "k/" })];
      await Promise.all([slow.ready(), stalled.ready()]);
      const last = await cluster.write(500);
      assert.deepEqual(revisionsOf(await readThrough(slow, last, () => cluster.sleep(5))), sequence(2, last));
      await engine.maintenance.compact(last);
      // Compacted history is freed once the store has written another batch.
      await cluster.write(100);
      await cluster.sleep(5_000);
      let delivered = 1;
      const drain = async (): Promise<void> => {
        for await (const { kind, revision } of stalled) assert.equal(revision, kind === "events" ? ++delivered : delivered);
      };
      await assert.rejects(drain, { code: "COMPACTED" });
    }),
  },
  {
    issue: 17_780,
    name: "the revision does not decrease after a crash during a compaction at a deletion",
    mutant: [edit("core/kv/machine/machine.ts", "state?.revision ?? 1;", "Math.max(1, (state?.revision ?? 1) - 1);")],
    run: atEachCrashPoint(1, async (cluster, point) => {
      const { engine, leader } = cluster;
      await cluster.write(30);
      const { revision } = await engine.delete({ prefix: "k/" });
      const { appliedIndex } = cluster.inspect(leader)!;
      const hasCrashed = await cluster.crashDuring(leader, point, async () => {
        await engine.maintenance.compact(revision);
        // Failed swaps grow the log without a new revision, until only the store knows of the deletion.
        while (cluster.inspect(leader)!.raft!.firstIndex <= appliedIndex + 1) {
          await engine.compareAndSwap("k/0", "absent", VALUE.repeat(10));
          await cluster.sleep(50);
        }
      });
      cluster.crash(leader);
      await cluster.startAll();
      assert.equal((await cluster.engine.put("next", "v")).revision, revision + 1);
      assert.equal((await cluster.engine.range(ALL)).count, 1);
      return hasCrashed;
    }),
  },
  {
    issue: 18_089,
    name: "a watch that resumes at a deletion receives it, even if a compaction at that revision is in flight",
    mutant: mutant("a compaction removes one event too many"),
    run: onCluster(async (cluster) => {
      const { engine, follower } = cluster;
      for (let delayMs = 0; delayMs < 40; delayMs++) {
        await cluster.write(5);
        const { revision } = await engine.delete("k/0");
        const compacted = engine.maintenance.compact(revision).then(() => cluster.write(20));
        await cluster.sleep(delayMs);
        await assertDeletionDelivered(follower.engine!.watch(ALL, { fromRevision: revision }), revision);
        await compacted;
      }
    }),
  },
  {
    issue: 18_667,
    name: "every member rejects a transaction that reads a compacted revision",
    mutant: [edit("core/kv/machine/txn.ts", "else if (revision < context.readableFrom)", "else if (false)")],
    run: onCluster(async (cluster) => {
      const last = await cluster.write(10);
      await cluster.engine.maintenance.compact(last);
      const success = [
        { range: ALL, revision: 2 },
        { put: "written", value: "v" },
      ];
      for (const { engine } of cluster.nodes) await assert.rejects(engine!.txn({ success }), { code: "COMPACTED" });
      assert.equal(await cluster.assertConverged(), last);
    }),
  },
  {
    issue: 19_179,
    name: "a watch that starts at the compaction revision receives its deletion, also after a snapshot and a restart",
    mutant: mutant("a compaction removes one event too many"),
    run: onCluster(async (cluster) => {
      await cluster.write(10);
      const { revision } = await cluster.engine.delete("k/0");
      await cluster.engine.maintenance.compact(revision);
      const check = async (): Promise<void> => {
        for (const { engine } of cluster.nodes)
          await assertDeletionDelivered(engine!.watch("k/0", { fromRevision: revision, prevKv: true }), revision);
      };
      await check();
      await cluster.forceSnapshot(cluster.follower);
      await check();
      for (const node of cluster.nodes) cluster.crash(node);
      await cluster.startAll();
      await check();
    }),
  },
  {
    issue: 20_221,
    name: "a watch on a future revision receives no progress that would make it resume earlier",
    mutant: [edit("client/watches/local-watch.ts", "Math.max(revision, this.#registeredRevision ?? 0)", "revision")],
    run: onCluster(async (cluster) => {
      const { follower } = cluster;
      cluster.isolate(follower);
      const fromRevision = await cluster.write(10);
      const watch = follower.engine!.watch(ALL, { fromRevision, progressMs: 20 });
      const received = readThrough(watch, fromRevision);
      await watch.ready();
      const requested = watch.requestProgress();
      await cluster.sleep(250);
      cluster.network.heal();
      const [batches] = await Promise.all([received, requested]);
      assert.deepEqual(
        batches.filter(({ revision }) => revision < fromRevision - 1),
        [],
      );
      assert.deepEqual(revisionsOf(batches), [fromRevision]);
    }),
  },
  {
    issue: 20_221,
    name: "a watch on a future revision receives no earlier events after a snapshot",
    mutant: mutant("a watch receives duplicate events after a snapshot"),
    run: onCluster(async (cluster) => {
      const { follower } = cluster;
      const fromRevision = 1_000;
      const watch = follower.engine!.watch(ALL, { fromRevision });
      await watch.ready();
      await cluster.forceSnapshot(follower);
      const revision = await cluster.assertConverged();
      assert.ok(revision < fromRevision);
      await cluster.write(fromRevision - revision);
      assert.deepEqual(revisionsOf(await readThrough(watch, fromRevision)), [fromRevision]);
    }),
  },
  {
    issue: 20_418,
    name: "a leader or follower that was paused with reads in flight serves no stale read",
    mutant: [
      edit(
        "core/raft/read-index.ts",
        "waitingBatch(state, allowsLease).local",
        "([...reads.forwards.values()][0]?.batches[0] ?? waitingBatch(state, allowsLease)).local",
      ),
    ],
    async run() {
      await new ScenarioCluster().run(async (cluster) => {
        const { leader, follower, engine } = cluster;
        await engine.put("k", "old");
        await cluster.assertConverged();
        // The read index of the earlier read arrives after the pause, when a later read is waiting.
        cluster.network.setLinkFaults(leader.name, follower.name, { ...HEALTHY_LINK, delayMinMs: 80, delayMaxMs: 80 });
        const earlier = follower.engine!.get("k");
        await cluster.sleep(10);
        cluster.pause(follower);
        await engine.put("k", "new");
        cluster.resume(follower);
        assert.equal((await follower.engine!.get("k"))?.text(), "new");
        await earlier;
      });
      for (let seed = 0; seed < 20; seed++) {
        await new ScenarioCluster(3, seed).run(async (cluster) => {
          const { leader, engine } = cluster;
          const others = cluster.nodes.filter((node) => node !== leader);
          await engine.put("k", "old");
          // The pause holds back confirmations of these reads, which must not count for later ones.
          const earlier = Promise.allSettled(cluster.nodes.map((node) => node.engine!.get("k")));
          await cluster.sleep(seed / 10);
          cluster.pause(leader);
          await cluster.sleep(10);
          cluster.isolate(leader);
          await cluster.until(() => others.some((node) => node.engine!.isLeader()));
          await others[0]!.engine!.put("k", "new");
          cluster.resume(leader);
          const reads = Promise.all([engine.get("k"), engine.get("k", { consistency: "lease" })]);
          await cluster.sleep(100);
          cluster.network.heal();
          assert.deepEqual(
            (await reads).map((kv) => kv?.text()),
            ["new", "new"],
          );
          await earlier;
        });
      }
    },
  },
];

/** The entry point of a mutant's bundle. */
export const simulate = (index: number): Promise<void> => SCENARIOS[index]!.run();
