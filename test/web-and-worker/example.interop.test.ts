/** @guarantee host-isolation */
/** Starts, stops and kills the processes of examples/web-and-worker under load. The same application on Redis is the control. */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import type { CliProcess } from "../../src/cli/test/processes.ts";
import { unlessShort } from "../support/depth.ts";
import { Deployment, WITHOUT_PEERS, type Service, type StopSignal } from "./deployment.ts";

/** Longer than the grace period of `handleSignals`, and than the default TTL of a lease. */
const LONG_JOB_SECONDS = 15;
const SIGNALS: readonly StopSignal[] = ["SIGTERM", "SIGKILL"];

interface Round {
  readonly starts: readonly Service[];
  readonly stops: readonly Service[];
  readonly signals: readonly StopSignal[];
}

function ordersOf(services: readonly Service[]): Service[][] {
  if (services.length === 0) return [[]];
  return services.flatMap((first) => ordersOf(services.filter((each) => each !== first)).map((rest) => [first, ...rest]));
}

const ALL_ROUNDS: readonly Round[] = ordersOf(["web", "worker", "migrate"]).flatMap((starts) =>
  ordersOf(["web", "worker"]).flatMap((stops) =>
    SIGNALS.flatMap((first) => SIGNALS.map((second) => ({ starts, stops, signals: [first, second] }))),
  ),
);
/** In each, the process that runs the node ends first. */
const SHORT_ROUNDS: readonly Round[] = [
  { starts: ["migrate", "worker", "web"], stops: ["worker", "web"], signals: ["SIGKILL", "SIGTERM"] },
  { starts: ["web", "migrate", "worker"], stops: ["web", "worker"], signals: ["SIGKILL", "SIGTERM"] },
];

/** Resolves once the worker is running a job that the web process has added. */
async function startAll(deployment: Deployment, order: readonly Service[]): Promise<Record<Service, CliProcess>> {
  const programs = {} as Record<Service, CliProcess>;
  for (const service of order) programs[service] = await deployment.start(service);
  await startJob(deployment, programs.worker, 0.5);
  return programs;
}

async function startJob(deployment: Deployment, worker: CliProcess, seconds: number): Promise<string> {
  const id = await deployment.add(seconds);
  await worker.waitForOutput(new RegExp(`started ${id}\n`));
  return id;
}

/** The first process to end is replaced, so that the second also ends beside a live one. */
async function runRound(deployment: Deployment, { starts, stops, signals }: Round): Promise<void> {
  const programs = await startAll(deployment, starts);
  const [first, second] = stops as [Service, Service];
  await deployment.stop(programs[first], signals[0]!);
  programs[first] = await deployment.start(first);
  await startJob(deployment, programs.worker, 0.5);
  await deployment.stop(programs[second], signals[1]!);
  if (first === "web") await deployment.add(0);
  await deployment.stop(programs[first], "SIGTERM");
}

async function stopTogether(deployment: Deployment, signal: StopSignal): Promise<void> {
  for (const order of ordersOf(["web", "worker"])) {
    const programs = await startAll(deployment, order);
    await Promise.all(order.map((service) => deployment.stop(programs[service], signal)));
  }
}

describe("web and worker", { concurrency: 2, skip: WITHOUT_PEERS }, () => {
  // On Redis, the job of a killed worker waits for a minute.
  for (const store of [...unlessShort(["Redis"] as const), "d-engine"] as const) {
    test(`on ${store}, no order of starts, stops and kills fails a request, or loses or doubles a job`, async (context) => {
      const deployment = await Deployment.create(context, store);
      await stopTogether(deployment, "SIGKILL");
      for (const round of [...SHORT_ROUNDS, ...unlessShort(ALL_ROUNDS)]) await runRound(deployment, round);
      await startAll(deployment, ["web", "worker"]);
      await deployment.check();
    });

    test(`on ${store}, each job runs once if all processes stop together, and so does a long job across SIGTERM`, async (context) => {
      const deployment = await Deployment.create(context, store);
      await stopTogether(deployment, "SIGTERM");
      const { worker } = await startAll(deployment, ["worker", "web"]);
      const id = await startJob(deployment, worker, LONG_JOB_SECONDS);
      await Promise.all([deployment.stop(worker, "SIGTERM"), deployment.start("worker")]);
      assert.match(worker.stdout, new RegExp(`finished ${id}\n`));
      await deployment.check();
    });
  }
});
