/** One round: a pair starts, suffers the faults of a seed, must return to service after each, and has its history checked. */
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import type { DataChange } from "../../simulation/checkers/history.ts";
import type { PerformResult } from "../../support/node-commands.ts";
import { commonHistory } from "../checks.ts";
import { Deployment } from "./deployment.ts";
import { FaultInjector } from "./faults.ts";
import { OPERATOR_DELAY_MS, REJOIN_MS_MAX } from "./limits.ts";
import { checkData, checkLock, checkReadiness, EXCEPTIONS, findException, lastRedundantAt, type Exception } from "./oracle.ts";
import { describeStep, drawSchedule, OPENING_KINDS, type RoundKind, type Step } from "./schedule.ts";
import { PostgresStore } from "./postgres-store.ts";
import { RegionalBucket } from "./regional-bucket.ts";
import { PostgresServer } from "../../support/postgres.ts";

export interface RoundResult extends RoundKind {
  readonly seed: number;
  readonly steps: readonly Step[];
  readonly violations: readonly string[];
  /** Has the disks, the log and the recorded facts. It is kept only after a violation. */
  readonly directory: string;
  /** One for each time that the pair needed an operator. */
  readonly exceptions: readonly Exception[];
  readonly operations: number;
  readonly holds: number;
  readonly restarts: number;
  /** From the start of a long fault, and from the end of each step, to the next acknowledged write. */
  readonly serviceMs: readonly number[];
  readonly durationMs: number;
}

/** Reports a violation in its result, and does not reject. */
export async function runRound(seed: number, { store = "s3", age = "old" }: Partial<RoundKind> = {}): Promise<RoundResult> {
  const startedAt = performance.now();
  const steps = drawSchedule(seed, { store, age });
  const directory = mkdtempSync(path.join(tmpdir(), `d-engine-pair-${seed}-`));
  const bucket = store === "s3" ? new RegionalBucket() : new PostgresStore(await PostgresServer.start());
  const deployment = new Deployment(directory, bucket, age);
  const { facts } = deployment;
  const removeDirectory = (): void => rmSync(directory, { recursive: true, force: true, maxRetries: 5 });
  const onExit = (): void => {
    void deployment.close();
    removeDirectory();
  };
  process.on("exit", onExit);
  const exceptions: Exception[] = [];
  const violations: string[] = [];
  const check = async (run: () => unknown): Promise<void> => {
    try {
      await run();
    } catch (error) {
      violations.push(String(error));
      deployment.log(String(error));
    }
  };
  await check(async () => {
    for (const region of [0, 1]) await deployment.add(region);
    if (!OPENING_KINDS.includes(steps[0]!.fault.kind)) {
      for (const replica of deployment.replicas) replica.start("newAddress");
      await expectBothToServe(deployment);
    }
    for (const step of steps) {
      await runStep(deployment, step);
      const exception = await recover(deployment);
      if (exception !== undefined) exceptions.push(exception);
    }
    checkData(facts, await readHistory(deployment));
  });
  await check(() => checkLock(facts));
  await check(() => checkReadiness(facts));
  const ledger = await bucket.readLedger().catch(() => undefined); // A violation may have left the database down.
  await deployment.close();
  process.off("exit", onExit);
  if (violations.length === 0) removeDirectory();
  else writeFileSync(path.join(directory, "facts.json"), JSON.stringify({ ...facts, ...ledger }));
  const { restarts, serviceMs } = deployment;
  const counts = { operations: facts.operations.length, holds: facts.holds.length, restarts };
  return {
    seed,
    store,
    age,
    steps,
    violations,
    directory,
    exceptions,
    ...counts,
    serviceMs,
    durationMs: performance.now() - startedAt,
  };
}

async function runStep(deployment: Deployment, step: Step): Promise<void> {
  const { fault, overlap } = step;
  deployment.log(`step: ${describeStep(step)}`);
  const injector = new FaultInjector(deployment, { isAlone: overlap === undefined });
  await Promise.all([injector.inject(fault), overlap && sleep(overlap.afterMs).then(() => injector.inject(overlap.fault))]);
}

/** Waits for the return to service. If the pair is down and an exception applies, brings the lost disks back and returns it. */
async function recover(deployment: Deployment): Promise<Exception | undefined> {
  const { facts, bucket, replicas } = deployment;
  let since = performance.now();
  const isServing = await deployment.poll(OPERATOR_DELAY_MS, () => deployment.hasServed(since));
  const exception = isServing || deployment.synchronousForMs > 0 ? undefined : findException(facts, await bucket.readLedger());
  if (exception !== undefined) {
    deployment.log(`the operator steps in, because ${EXCEPTIONS[exception]}`);
    const redundantAt = lastRedundantAt(facts);
    const lost = replicas.filter(({ name }) => facts.lostDisks.some(({ replica, at }) => replica === name && at >= redundantAt));
    await deployment.during(0, async () => void (await Promise.all(lost.map((replica) => replica.restoreDisk()))));
    since = performance.now();
  }
  await deployment.expectService(undefined, since);
  await expectBothToServe(deployment);
  return exception;
}

async function expectBothToServe(deployment: Deployment): Promise<void> {
  const since = performance.now();
  await deployment.expect("both replicas acknowledge writes", REJOIN_MS_MAX, () =>
    deployment.replicas.every((replica) => deployment.hasServed(since, replica)),
  );
  await deployment.expectRedundancy();
}

async function readHistory(deployment: Deployment): Promise<readonly DataChange[]> {
  await deployment.stopLoad();
  const processes = deployment.replicas.map(({ boot }) => boot!.process);
  const body = { kind: "range", prefix: "key/", limit: 0 } as const;
  const { revision } = await processes[0]!.request<PerformResult>({ kind: "perform", body });
  const histories = new Map<string, readonly DataChange[]>();
  for (const each of processes)
    each
      .request<readonly DataChange[]>({ kind: "changes", through: revision! })
      .then((changes) => histories.set(each.name, changes))
      .catch((error: unknown) => deployment.onError(error));
  await deployment.expect("both replicas have the whole history", REJOIN_MS_MAX, () => histories.size === processes.length);
  return commonHistory(histories);
}
