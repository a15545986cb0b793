/**
 * Upgrades real processes of this build to an imitation of the next release, which has one more feature level. Meanwhile they
 * write, lock, run jobs, log users in and out, and count hits.
 */
import assert from "node:assert/strict";
import path from "node:path";
import { test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { pathToFileURL } from "node:url";
import type * as Package from "d-engine";
import type { EngineOptions, FeatureLevelState } from "d-engine";
import { FEATURE_LEVEL } from "../../src/core/feature-levels.ts";
import { freeAddresses } from "../../src/host/test/free-addresses.ts";
import { until } from "../../src/host/test/until.ts";
import { checkHolds } from "../chaos/soak/soak-checks.ts";
import { NEXT_LEVEL, NEXT_VERSION } from "../simulation/mutants/next-version.ts";
import { copyPackage } from "../support/edited-package.ts";
import { S3_ENVIRONMENT, startMemoryS3, type MemoryS3 } from "../support/memory-s3.ts";
import { repoPath } from "../support/paths.ts";
import { NodeProcess, type Leadership } from "../support/process-cluster.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import type { LoadEvent, ReplicaCommand, StoredState } from "./release-upgrade-process.ts";

type Replica = NodeProcess<ReplicaCommand>;

const PREVIOUS = repoPath("dist");
const NEXT = path.join(temporaryDirectory(), "dist");
copyPackage(path.dirname(NEXT), [
  ['{ since: "1.0.0" }', `{ since: "1.0.0" }, { since: "${NEXT_VERSION}" }`],
  // The bundles of some threads have only the number.
  [`const FEATURE_LEVEL = ${FEATURE_LEVEL};`, `const FEATURE_LEVEL = ${NEXT_LEVEL};`],
]);
const { Engine, EngineError } = (await import(pathToFileURL(path.join(NEXT, "index.js")).href)) as typeof Package;
const OPTIONS = { timeout: 600_000 };
const SECRET = "a-key-of-a-test-which-protects-nothing";
const CALL_KINDS = ["write", "job", "parkedJob", "hit", "login", "logout", "hold"] as const;
/** After each step, every replica completes this many calls of each kind. */
const CALLS_PER_STEP = 5;
const WAIT_MS_MAX = 120_000;
const POLL_MS = 100;

const waitUntil = (condition: () => boolean | Promise<boolean>): Promise<void> =>
  until(async () => (await condition()) || sleep(POLL_MS, false), WAIT_MS_MAX);

/** A backup may have more than was acknowledged when it was copied. It may also have jobs that have yet to run. */
function assertContains(state: StoredState, events: readonly LoadEvent[], { isExact }: { readonly isExact: boolean }): void {
  const idsOf = (kind: string): string[] => events.flatMap((event) => (event.kind === kind && "id" in event ? [event.id] : []));
  for (const [kind, ids] of Object.entries(state.ids)) {
    const [stored, acknowledged] = [new Set(ids), idsOf(kind)];
    const lost = acknowledged.filter((id) => !stored.has(id));
    if (isExact || kind !== "job") assert.deepEqual(lost, [], `an acknowledged ${kind} was lost`);
    if (isExact) assert.equal(ids.length, acknowledged.length, `a ${kind} was not acknowledged`);
  }
  const revived = idsOf("logout").filter((id) => state.ids.login.includes(id));
  assert.deepEqual(revived, [], "a logout was lost");
  assert.deepEqual(state.repeatedJobs, []);
  const hits = events.flatMap((event) => (event.kind === "hit" ? [event.used] : []));
  assert.equal(new Set(hits).size, hits.length, "a hit was forgotten");
  assert.ok(isExact ? state.hits === hits.length : state.hits >= hits.length, `${state.hits} of ${hits.length} hits are stored`);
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
  async start(dist: string, ...added: readonly EngineOptions[]): Promise<void> {
    const startOne = async (options: EngineOptions): Promise<void> => {
      const replica = await this.#open(dist, options);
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

  /** Each version leads the other. A replica that has just returned may not be eligible yet. */
  async rotateLeader(): Promise<void> {
    for (const replica of this.replicas.keys()) {
      await waitUntil(async () => {
        await replica.request({ kind: "lead" }).catch(() => {});
        return (await replica.request<Leadership>({ kind: "leader" })).isLeader;
      });
      await this.expectProgress();
    }
  }

  /** Restores a copy of the bucket with the next release, once it covers all that has been acknowledged so far. */
  async checkBackup({ isExact }: { readonly isExact: boolean }): Promise<void> {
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
    const restored = await this.#open(NEXT, { dataDir: restore.dataDir });
    assertContains(await restored.request({ kind: "read" }), events, { isExact });
    await restored.close();
  }

  /** Finishes the upgrade under load. Then every replica, and the backup, must have exactly what was acknowledged. */
  async finish(): Promise<void> {
    const first = this.#anyReplica();
    const levels = (): Promise<FeatureLevelState> => first.request({ kind: "featureLevels" });
    await waitUntil(async () => (await levels()).heldBackBy.length === 0);
    assert.equal((await levels()).cluster, FEATURE_LEVEL);
    assert.equal(await first.request({ kind: "finishUpgrade" }), NEXT_LEVEL);
    await this.expectProgress();

    for (const replica of this.replicas.keys()) await replica.request({ kind: "stopLoad" });
    await waitUntil(() => first.request({ kind: "isDrained" }));
    this.#assertNoFailure();
    for (const replica of this.replicas.keys())
      assertContains(await replica.request({ kind: "read" }), this.#events, { isExact: true });
    await this.checkBackup({ isExact: true });
    this.#context.diagnostic(JSON.stringify({ counts: { "calls acknowledged in upgrades": this.#events.length } }));
  }

  #commonOptions(): EngineOptions {
    return { dataDir: temporaryDirectory(), backup: { url: this.#s3.url, encryptionKey: SECRET } };
  }

  #anyReplica(): Replica {
    return [...this.replicas.keys()][0]!;
  }

  #assertNoFailure(): void {
    const failures = this.#events.filter(({ kind }) => kind === "failure");
    assert.deepEqual(failures, []);
  }

  async #open(dist: string, options: EngineOptions): Promise<Replica> {
    const replica = new NodeProcess<ReplicaCommand>(`${dist === NEXT ? "new" : "old"} replica ${++this.#starts}`, {
      program: new URL("release-upgrade-process.ts", import.meta.url),
      args: [dist, JSON.stringify(options)],
      env: S3_ENVIRONMENT,
      onNotification: (name, event) => this.#events.push({ ...(event as LoadEvent), replica: name }),
    });
    this.#context.after(() => replica.kill());
    await replica.start();
    return replica;
  }
}

async function replaceInPlace(deployment: Deployment, options: readonly EngineOptions[]): Promise<void> {
  await deployment.start(PREVIOUS, ...options);
  await deployment.checkBackup({ isExact: false });
  for (const [at, [replica, own]] of [...deployment.replicas].entries()) {
    await deployment.stop(replica);
    await deployment.start(NEXT, own);
    if (at === 0) await deployment.rotateLeader();
  }
  await deployment.finish();
}

test("three members upgrade one at a time under load, and their backup is restored", OPTIONS, async (context) => {
  const deployment = new Deployment(context, await startMemoryS3());
  await replaceInPlace(deployment, await deployment.fixedOptions());
});

test("a pair upgrades one replica at a time under load, and its backup is restored", OPTIONS, async (context) => {
  const deployment = new Deployment(context, await startMemoryS3());
  await replaceInPlace(deployment, await deployment.discoveryOptions(2));
});

test("a pair is replaced by empty replicas, each starting before an old one stops", OPTIONS, async (context) => {
  const deployment = new Deployment(context, await startMemoryS3());
  await deployment.start(PREVIOUS, ...(await deployment.discoveryOptions(2)));
  for (const replica of new Set(deployment.replicas.keys())) {
    await deployment.start(NEXT, ...(await deployment.discoveryOptions(1)));
    await deployment.stop(replica);
  }
  await deployment.finish();
});

test("empty replicas continue from the backup that a pair has sealed", OPTIONS, async (context) => {
  const deployment = new Deployment(context, await startMemoryS3());
  await deployment.start(PREVIOUS, ...(await deployment.discoveryOptions(2)));
  for (const replica of new Set(deployment.replicas.keys())) await deployment.stop(replica);
  await deployment.start(NEXT, ...(await deployment.discoveryOptions(2)));
  await deployment.finish();
});
