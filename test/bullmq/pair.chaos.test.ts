/** A BullMQ application on two replicas, which are killed, paused and replaced while both add and process jobs. */
import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { DEPTH, IS_SHORT, scaled, unlessShort } from "../support/depth.ts";
import { Applications, byRole, healthOf, waitForRedundancy, waitUntil, type Application, type Role } from "./applications.ts";
import type { StoredJob } from "./history.ts";

/** Each replica is asked to add a batch of ten jobs this often. */
const TICK_MS = IS_SHORT ? 150 : 50;
const BATCHES_IN_FLIGHT_MAX = 4;
const OPTIONS = {
  // The timeout allows for an overloaded machine.
  engine: { dataDir: "", timeoutMs: 30_000 },
  // By default, BullMQ fails a job that loses its worker twice, and waits 30 seconds for a paused one.
  worker: { concurrency: 20, maxStalledCount: 1_000, lockDuration: 5_000, stalledInterval: 1_000 },
};

type Fault = (deployment: Deployment) => Promise<void>;

class Deployment {
  readonly applications: Applications;
  pair: readonly Application[] = [];
  /** The replicas that receive requests, with their pending ones. */
  readonly #serving = new Map<Application, Set<Promise<unknown>>>();
  readonly #timer = setInterval(() => this.#sendBatches(), TICK_MS);

  constructor(context: TestContext, isMutant: boolean) {
    context.after(() => clearInterval(this.#timer));
    this.applications = new Applications(context, { ...OPTIONS, isMutant });
  }

  async serve(replica: Application): Promise<void> {
    await replica.request({ kind: "work" });
    this.#serving.set(replica, new Set());
  }

  async stopRequests(replica: Application): Promise<void> {
    const pending = this.#serving.get(replica) ?? [];
    this.#serving.delete(replica);
    await Promise.all(pending);
  }

  /** Interrupts a replica while it runs a job, and returns both once the other has completed that job. */
  async interrupt(role: Role, stop: (victim: Application) => unknown): Promise<{ victim: Application; id: string }> {
    const { history } = this.applications;
    const [victim] = await byRole(this.pair, role);
    const id = await victim.request<string>({ kind: "hold" });
    history.victim = victim.name;
    await stop(victim);
    await waitUntil(`the survivor completes job ${id}`, () => history.completions.has(id));
    return { victim, id };
  }

  async restart(replica: Application): Promise<void> {
    await Promise.all([this.stopRequests(replica), replica.kill()]);
    await replica.start();
    await this.serve(replica);
  }

  /** Waits until the pair can fail over again, and each scheduler has run twice more. */
  async recover(): Promise<void> {
    const { history } = this.applications;
    await waitForRedundancy(this.pair);
    const before = history.countOccurrences();
    await waitUntil("the schedulers continue", () => history.countOccurrences().every((count, at) => count > before[at]! + 1));
  }

  #sendBatches(): void {
    const { history } = this.applications;
    for (const [replica, pending] of this.#serving) {
      if (pending.size === BATCHES_IN_FLIGHT_MAX) continue;
      const request: Promise<unknown> = replica
        .request({ kind: "add", batch: history.createBatch() })
        .catch((error: unknown) => history.record(replica.name, { kind: "error", text: String(error) }))
        .finally(() => pending.delete(request));
      pending.add(request);
    }
  }
}

const kill =
  (role: Role): Fault =>
  async (deployment) => {
    const { victim } = await deployment.interrupt(role, (each) => each.kill());
    await deployment.restart(victim);
  };

const pause =
  (role: Role): Fault =>
  async (deployment) => {
    const { victim, id } = await deployment.interrupt(role, (each) => each.signal("SIGSTOP"));
    victim.signal("SIGCONT");
    await victim.request({ kind: "release" });
    const { excusedErrors } = deployment.applications.history;
    await waitUntil(`the paused replica rejoins, and its completion of job ${id} is rejected`, async () => {
      const { isLive, isRedundant } = await healthOf(victim);
      if (!isLive) await deployment.restart(victim);
      return (
        !isLive || (isRedundant && excusedErrors.some((text) => text.includes(`job ${id}. `) && text.includes("moveToFinished")))
      );
    });
  };

/** Replaces each replica with one that has an empty disk, which starts before the old one closes. */
const deploy: Fault = async (deployment) => {
  deployment.applications.history.victim = undefined;
  for (const old of deployment.pair) {
    const next = await deployment.applications.startReplica();
    await deployment.serve(next);
    await deployment.stopRequests(old);
    await old.close();
    deployment.pair = [...deployment.pair.filter((each) => each !== old), next];
  }
};

/** Injects the faults one after another, continues until this many jobs are acknowledged, and returns the violations. */
async function run(context: TestContext, faults: readonly Fault[], jobs: number, isMutant = false): Promise<string[]> {
  const deployment = new Deployment(context, isMutant);
  const { history } = deployment.applications;
  deployment.pair = await deployment.applications.startPair();
  await deployment.pair[0]!.request({ kind: "schedule" });
  for (const replica of deployment.pair) await deployment.serve(replica);
  for (const [at, fault] of faults.entries()) {
    await waitUntil("more jobs are added", () => history.acknowledged.length >= (jobs * (at + 1)) / (faults.length + 1));
    await fault(deployment);
    await deployment.recover();
  }
  await waitUntil("all jobs are added", () => history.acknowledged.length >= jobs);
  await Promise.all(deployment.pair.map((replica) => deployment.stopRequests(replica)));
  const reader = deployment.pair[0]!;
  await reader.request({ kind: "unschedule" });
  await waitUntil("the queues are drained", async () => (await reader.request({ kind: "countUnfinished" })) === 0);
  const stored = await reader.request<Map<string, StoredJob>>({ kind: "readCompleted" });
  // A reply follows the process's earlier reports.
  await Promise.all(deployment.pair.map(healthOf));
  const occurrences = history.countOccurrences().join(" and ");
  context.diagnostic(`${faults.length} faults, ${history.acknowledged.length} acknowledged jobs, ${occurrences} occurrences`);
  return history.check(stored);
}

/** @guarantee jobs */
test("no job is lost, completes twice or starts before its children through kills, pauses and deployments", async (context) => {
  const round = [pause("leader"), kill("leader"), deploy, ...unlessShort([pause("follower"), kill("follower")])];
  const faults = Array.from({ length: DEPTH }, () => round).flat();
  const violations = await run(context, faults, IS_SHORT ? 2_000 : scaled(10_000));
  assert.deepEqual(violations.slice(0, 20), []);
});

if (!IS_SHORT) {
  test("a backend that breaks each of the guarantees is detected", async (context) => {
    const violations = await run(context, [async () => {}], 500, true);
    assert.deepEqual(
      new Set(violations.map((violation) => violation.split(":")[0])),
      new Set(["lost", "call failed", "started early", "partial flow", "completed twice", "miscounted", "scheduled twice"]),
    );
  });
}
