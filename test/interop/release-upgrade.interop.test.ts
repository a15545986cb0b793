/**
 * Upgrades real processes of the previous release, built from its commit, to this build. Meanwhile they write, lock, use leases,
 * run a schedule and jobs, execute a machine's commands, log users in and out, and count hits.
 */
import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Engine, EngineError, type EngineOptions, type FeatureLevelState } from "d-engine";
import { FEATURE_LEVEL } from "../../src/core/feature-levels.ts";
import { freeAddresses } from "../../src/host/test/free-addresses.ts";
import { until } from "../../src/host/test/until.ts";
import { checkHolds } from "../chaos/soak/soak-checks.ts";
import { IS_SHORT } from "../support/depth.ts";
import { S3_ENVIRONMENT, startMemoryS3, type MemoryS3 } from "../support/memory-s3.ts";
import { NodeProcess, type Leadership } from "../support/process-cluster.ts";
import { CURRENT, PREVIOUS, WITHOUT_RELEASES, type Release } from "../support/releases.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import type { LoadEvent, ReplicaCommand, StoredState } from "./release-upgrade-process.ts";

type Replica = NodeProcess<ReplicaCommand>;

const OPTIONS = { timeout: 600_000, skip: WITHOUT_RELEASES };
const SECRET = "a-key-of-a-test-which-protects-nothing";
const CALL_KINDS = ["write", "job", "parkedJob", "hit", "login", "logout", "lease", "command", "hold"] as const;
/** After each step, every replica completes this many calls of each kind. */
const CALLS_PER_STEP = 5;
const WAIT_MS_MAX = 120_000;
const POLL_MS = 100;

const waitUntil = (condition: () => boolean | Promise<boolean>): Promise<void> =>
  until(async () => (await condition()) || sleep(POLL_MS, false), WAIT_MS_MAX);

/**
 * A backup may have more than was acknowledged when it was copied, and so may a cluster after a kill. A backup may also have jobs
 * that have yet to run.
 */
function assertContains(
  state: StoredState,
  events: readonly LoadEvent[],
  { isExact, isDrained }: Record<"isExact" | "isDrained", boolean>,
): void {
  const idsOf = (kind: string): string[] => events.flatMap((event) => (event.kind === kind && "id" in event ? [event.id] : []));
  for (const [kind, ids] of Object.entries(state.ids)) {
    const [stored, acknowledged] = [new Set(ids), idsOf(kind)];
    const lost = acknowledged.filter((id) => !stored.has(id));
    if (isDrained || kind !== "job") assert.deepEqual(lost, [], `an acknowledged ${kind} was lost`);
    assert.equal(stored.size, ids.length, `a ${kind} was applied twice`);
    if (isExact) assert.equal(ids.length, acknowledged.length, `a ${kind} was not acknowledged`);
  }
  const revived = idsOf("logout").filter((id) => state.ids.login.includes(id));
  assert.deepEqual(revived, [], "a logout was lost");
  assert.deepEqual(state.repeatedJobs, []);
  const hits = events.flatMap((event) => (event.kind === "hit" ? [event.used] : []));
  assert.equal(new Set(hits).size, hits.length, "a hit was forgotten");
  assert.ok(isExact ? state.hits === hits.length : state.hits >= hits.length, `${state.hits} of ${hits.length} hits are stored`);
  const runs = events.flatMap((event) => (event.kind === "run" ? [event.scheduledAtMs] : []));
  assert.ok(runs.length > 0 && new Set(runs).size === runs.length, "each occurrence of the schedule starts at most once");
  const holds = events.filter((event) => event.kind === "hold");
  assert.deepEqual([...checkHolds(holds)], []);
  assert.ok(holds.every(({ token }) => token < state.token));
}

class Deployment {
  /** The options of each replica under load. */
  readonly replicas = new Map<Replica, EngineOptions>();
  readonly #context: TestContext;
  readonly #s3: MemoryS3;
  readonly #events: (LoadEvent & { readonly replica: string })[] = [];
  #starts = 0;
  #hasKilled = false;

  constructor(context: TestContext, s3: MemoryS3) {
    this.#context = context;
    this.#s3 = s3;
    context.after(() => s3.close());
  }

  async fixedOptions(): Promise<readonly EngineOptions[]> {
    const bootstrap = await freeAddresses(["n1", "n2", "n3"]);
    return Object.entries(bootstrap).map(([name, listen]) => ({ ...this.#commonOptions(), name, bootstrap, peer: { listen } }));
  }

  async discoveryOptions(count: number): Promise<readonly EngineOptions[]> {
    const addresses = Object.values(await freeAddresses(Array.from({ length: count }, (_, at) => String(at))));
    return addresses.map((listen) => ({ ...this.#commonOptions(), discovery: this.#s3.url, peer: { listen, joinKey: SECRET } }));
  }

  /** Resolves once all replicas are ready, and have made progress. */
  async start(release: Release, ...added: readonly EngineOptions[]): Promise<void> {
    const startOne = async (options: EngineOptions): Promise<void> => {
      const replica = await this.#open(release, options);
      await waitUntil(() => replica.request({ kind: "isReady" }));
      await replica.request({ kind: "startLoad" });
      this.replicas.set(replica, options);
    };
    await Promise.all(added.map(startOne));
    await this.expectProgress();
  }

  async stop(replica: Replica): Promise<void> {
    this.replicas.delete(replica);
    await replica.request({ kind: "stopLoad" });
    await replica.close();
    await this.expectProgress();
  }

  async expectProgress(): Promise<void> {
    const from = this.#events.length;
    for (const replica of this.replicas.keys()) {
      await waitUntil(async () => {
        const events = this.#events.slice(from).filter((event) => event.replica === replica.name);
        const hasAdvanced = CALL_KINDS.every((kind) => events.filter((event) => event.kind === kind).length >= CALLS_PER_STEP);
        this.#assertNoFailure();
        return (await replica.request<boolean>({ kind: "isReady" })) && hasAdvanced;
      });
    }
  }

  /** Ends a member's process, and starts the release on its directory. */
  async replace(options: EngineOptions, ending: "close" | "kill", release: Release): Promise<void> {
    const replica = this.#replicaWith(options);
    if (ending === "close") await this.stop(replica);
    else {
      this.replicas.delete(replica);
      this.#hasKilled = true;
      await replica.kill();
    }
    await this.start(release, options);
  }

  /** A replica that has just returned may not be eligible yet. */
  async lead(options: EngineOptions): Promise<void> {
    const replica = this.#replicaWith(options);
    await waitUntil(async () => {
      await replica.request({ kind: "lead" }).catch(() => {});
      return (await replica.request<Leadership>({ kind: "leader" })).isLeader;
    });
    await this.expectProgress();
  }

  /** Each version leads the other. */
  async rotateLeader(): Promise<void> {
    for (const options of this.replicas.values()) await this.lead(options);
    await this.compareHashes();
  }

  async compareHashes(): Promise<void> {
    const revision = await this.#anyReplica().request<number>({ kind: "mark" });
    const hashes = new Set<unknown>();
    for (const replica of this.replicas.keys()) {
      // Its own write shows that it has applied that revision.
      await replica.request({ kind: "mark" });
      hashes.add(await replica.request({ kind: "hash", revision }));
    }
    assert.equal(hashes.size, 1, "the members have diverged");
  }

  /** Restores a copy of the bucket with this build, once it covers all that has been acknowledged so far. */
  async checkBackup({ isDrained }: { readonly isDrained: boolean }): Promise<void> {
    const events = [...this.#events];
    const revision = await this.#anyReplica().request<number>({ kind: "mark" });
    const copy = await startMemoryS3();
    this.#context.after(() => copy.close());
    const credentials = { accessKeyId: "id", secretAccessKey: "secret" };
    const restore = {
      from: { url: copy.url, encryptionKey: SECRET, credentials: () => credentials },
      dataDir: temporaryDirectory(),
    };
    await waitUntil(async () => {
      await sleep(1_000);
      for (const [name, chunks] of this.#s3.objects) copy.objects.set(name, chunks);
      const result = await Engine.restore({ ...restore, dryRun: true }).catch((error: unknown) => {
        if (!EngineError.is(error, "NOT_FOUND")) throw error;
      });
      return result !== undefined && result.source.revision >= revision;
    });
    await Engine.restore(restore);
    const restored = await this.#open(CURRENT, { dataDir: restore.dataDir });
    assertContains(await restored.request({ kind: "read" }), events, { isExact: isDrained && !this.#hasKilled, isDrained });
    await restored.close();
  }

  /** Finishes the upgrade under load. Then every replica, and the backup, must have exactly what was acknowledged. */
  async finish(): Promise<void> {
    const first = this.#anyReplica();
    const levels = (): Promise<FeatureLevelState> => first.request({ kind: "featureLevels" });
    await waitUntil(async () => (await levels()).heldBackBy.length === 0);
    assert.equal(await first.request({ kind: "finishUpgrade" }), FEATURE_LEVEL);
    await this.expectProgress();

    for (const replica of this.replicas.keys()) await replica.request({ kind: "stopLoad" });
    await waitUntil(() => first.request({ kind: "isDrained" }));
    this.#assertNoFailure();
    for (const replica of this.replicas.keys())
      assertContains(await replica.request({ kind: "read" }), this.#events, { isExact: !this.#hasKilled, isDrained: true });
    await this.compareHashes();
    await this.checkBackup({ isDrained: true });
    this.#context.diagnostic(JSON.stringify({ counts: { "calls acknowledged in upgrades": this.#events.length } }));
  }

  #commonOptions(): EngineOptions {
    return { dataDir: temporaryDirectory(), backup: { url: this.#s3.url, encryptionKey: SECRET } };
  }

  #anyReplica(): Replica {
    return [...this.replicas.keys()][0]!;
  }

  #replicaWith(options: EngineOptions): Replica {
    return [...this.replicas].find(([, own]) => own === options)![0];
  }

  #assertNoFailure(): void {
    const failures = this.#events.filter(({ kind }) => kind === "failure");
    assert.deepEqual(failures, []);
  }

  async #open(release: Release, options: EngineOptions): Promise<Replica> {
    const replica = new NodeProcess<ReplicaCommand>(`replica ${++this.#starts}, on ${release.name}`, {
      program: new URL("release-upgrade-process.ts", import.meta.url),
      args: [release.dist, JSON.stringify(options)],
      env: S3_ENVIRONMENT,
      onNotification: (name, event) => this.#events.push({ ...(event as LoadEvent), replica: name }),
    });
    this.#context.after(() => replica.kill());
    await replica.start();
    return replica;
  }
}

/** @guarantee upgrades */
test("three members upgrade under load, through kills and a rollback, and their backup is restored", OPTIONS, async (context) => {
  const deployment = new Deployment(context, await startMemoryS3());
  const options = await deployment.fixedOptions();
  const [first, second] = options as readonly [EngineOptions, EngineOptions];
  await deployment.start(PREVIOUS, ...options);
  await deployment.replace(first, "close", CURRENT);
  if (!IS_SHORT) {
    await deployment.rotateLeader();
    await deployment.replace(second, "kill", CURRENT);
  }
  // The previous release then replays a log that this build has written, and applied as the leader.
  await deployment.lead(first);
  await deployment.replace(first, "kill", PREVIOUS);
  if (!IS_SHORT) await deployment.replace(second, "close", PREVIOUS);
  await deployment.compareHashes();
  for (const member of options) await deployment.replace(member, "close", CURRENT);
  await deployment.finish();
});

if (!IS_SHORT)
  /** @guarantee upgrades */
  test("a pair upgrades one replica at a time under load, and its backup is restored", OPTIONS, async (context) => {
    const deployment = new Deployment(context, await startMemoryS3());
    const options = await deployment.discoveryOptions(2);
    await deployment.start(PREVIOUS, ...options);
    await deployment.checkBackup({ isDrained: false });
    for (const replica of options) {
      await deployment.replace(replica, "close", CURRENT);
      await deployment.rotateLeader();
    }
    await deployment.finish();
  });

if (!IS_SHORT)
  test("a pair is replaced by empty replicas, each starting before an old one stops", OPTIONS, async (context) => {
    const deployment = new Deployment(context, await startMemoryS3());
    await deployment.start(PREVIOUS, ...(await deployment.discoveryOptions(2)));
    for (const replica of new Set(deployment.replicas.keys())) {
      await deployment.start(CURRENT, ...(await deployment.discoveryOptions(1)));
      await deployment.stop(replica);
    }
    await deployment.finish();
  });

if (!IS_SHORT)
  /** @guarantee upgrades */
  test("empty replicas continue from the backup that a pair has sealed", OPTIONS, async (context) => {
    const deployment = new Deployment(context, await startMemoryS3());
    await deployment.start(PREVIOUS, ...(await deployment.discoveryOptions(2)));
    for (const replica of new Set(deployment.replicas.keys())) await deployment.stop(replica);
    await deployment.start(CURRENT, ...(await deployment.discoveryOptions(2)));
    await deployment.finish();
  });
