/**
 * Runs etcd's robustness framework against three `d-engine serve` processes. Each round starts a cluster, runs one of the
 * framework's workloads through one fault schedule, and validates linearizability, the watch guarantees, reads of past revisions
 * and the members' hashes. If the schedule has a mutant, the round is repeated with it. ETCD_ROBUSTNESS names the program built
 * from driver/.
 *
 * A round's number is its seed. Any 56 consecutive rounds cover every workload with every schedule.
 */
import assert from "node:assert/strict";
import path from "node:path";
import { test, type TestContext } from "node:test";
import { CliProcess } from "../../../src/cli/test/processes.ts";
import { startServed } from "../../../src/server/test/wire.ts";
import { SimRandom } from "../../../src/testing/simulated/sim-random.ts";
import { IS_SHORT, seeds } from "../../support/depth.ts";
import { copyPackage } from "../../support/edited-package.ts";
import { CLI } from "../../support/paths.ts";
import { temporaryDirectory } from "../../support/temporary-directory.ts";
import { Cluster } from "./cluster.ts";
import { Driver, DRIVER_PATH, type Outcome, type Verdict } from "./driver.ts";
import { persistedRequests } from "./persisted-requests.ts";
import { SCHEDULES, type Mutant, type Schedule } from "./schedules.ts";

/** The short form has only the round that kills the leader. */
const ROUNDS = seeds(IS_SHORT ? [2] : 5);
/** On an overloaded machine, a mutant's wrong response may come too late, or an election may disturb its schedule. */
const MUTANT_ATTEMPTS_MAX = 3;
const WORKLOADS = ["EtcdPutDeleteLease", "Kubernetes", "EtcdPut", "KubernetesCreateDelete"];
const PASSED: Verdict = { assumptions: "Success", linearization: "Success", watch: "Success", serializable: "Success" };
/** The check that must reject each doctored history of driver/mutants.go. */
const DOCTORED_HISTORIES: readonly { readonly name: string; readonly check: keyof Verdict; readonly reason: RegExp }[] = [
  { name: "lost event", check: "watch", reason: /broke Reliable/ },
  { name: "repeated event", check: "watch", reason: /broke (Unique|Ordered)/ },
  { name: "progress goes back", check: "watch", reason: /broke Bookmarkable/ },
  { name: "wrong linearizable read", check: "linearization", reason: /illegal/ },
  { name: "wrong stale read", check: "serializable", reason: /didn't match/ },
];

interface RoundPlan {
  readonly seed: number;
  readonly workload: string;
  readonly schedule: Schedule;
}

/** Each pass over the schedules shifts the workloads by one. */
function planRound(seed: number): RoundPlan {
  const position = (seed - 1) % SCHEDULES.length;
  const pass = Math.floor((seed - 1) / SCHEDULES.length);
  return { seed, workload: WORKLOADS[(position + pass) % WORKLOADS.length]!, schedule: SCHEDULES[position]! };
}

/** Rejects if a member crashes, the cluster does not recover, or the members' hashes differ. */
async function runRound(
  context: TestContext,
  { seed, workload, schedule }: RoundPlan,
  { cli, doctorsHistory }: { readonly cli: string; readonly doctorsHistory: boolean },
): Promise<Outcome & { readonly output: string }> {
  const cluster = await Cluster.create(context, { cli, pinsLeader: schedule.pinsLeader === true });
  const { members } = cluster;
  const record = async (): Promise<Driver> => {
    await cluster.start();
    const driver = new Driver(context, { workload, members, doctorsHistory });
    await driver.waitForTraffic();
    await schedule.run({ cluster, driver, random: new SimRandom(seed) });
    await driver.finishTraffic();
    return driver;
  };
  const driver = await Promise.race([record(), cluster.crashed]);
  await cluster.close();
  const outcome = await driver.validate(await persistedRequests(members.map(({ dataDir }) => dataDir)));
  return { ...outcome, output: driver.output.slice(0, 20_000) };
}

async function assertAccepted(context: TestContext, plan: RoundPlan): Promise<void> {
  const doctorsHistory = plan.seed === 1;
  const outcome = await runRound(context, plan, { cli: CLI, doctorsHistory });
  const { verdict, operations, failed, staleReads, events, validationMs, output } = outcome;
  const counts = {
    operations,
    "operations that returned an error": failed,
    "reads of past revisions": staleReads,
    "watch events": events,
  };
  context.diagnostic(JSON.stringify({ counts, faults: { [plan.schedule.name]: 1 }, validationMs }));
  assert.deepEqual(verdict, PASSED, `${JSON.stringify(verdict)}\n${output}`);
  assert.ok(events > 0);
  if (!doctorsHistory) return;
  await assertDivergenceDetected(context);
  for (const { name, check, reason } of DOCTORED_HISTORIES) {
    assert.match(outcome.mutants[name]![check], reason, name);
    context.diagnostic(JSON.stringify({ name, counts: { "doctored histories rejected": 1 } }));
  }
}

/** The mutant for the hash check: two servers with different data at the same revision. */
async function assertDivergenceDetected(context: TestContext): Promise<void> {
  const servers = [await startServed(context), await startServed(context)];
  for (const { engine, address } of servers) await engine.put("key", address);
  const driver = new CliProcess(context, ["-hashes", ...servers.map(({ address }) => address)], { command: [DRIVER_PATH!] });
  assert.equal(await driver.exited, 1);
  assert.match(driver.stderr, /hash mismatch/);
}

/** Only a history that is proven illegal counts. A crash or a timeout fails the test. */
async function assertCaught(context: TestContext, plan: RoundPlan, { find, replace }: Mutant): Promise<void> {
  const directory = temporaryDirectory();
  copyPackage(directory, [[find, replace]]);
  const cli = path.join(directory, "dist/cli/main.js");
  for (let attempt = 1; attempt <= MUTANT_ATTEMPTS_MAX; attempt++) {
    const { verdict, validationMs, output } = await runRound(context, plan, { cli, doctorsHistory: false });
    context.diagnostic(`attempt ${attempt}: linearization ${verdict.linearization}, validated in ${validationMs} ms`);
    if (verdict.linearization !== PASSED.linearization) return assert.match(verdict.linearization, /illegal/, output);
  }
  assert.fail(`the mutant survived ${MUTANT_ATTEMPTS_MAX} rounds`);
}

const options = { skip: DRIVER_PATH === undefined && "ETCD_ROBUSTNESS is not set", timeout: 600_000 };
for (const plan of ROUNDS.map(planRound)) {
  const { seed, workload, schedule } = plan;
  const { name, mutant } = schedule;
  /** @guarantee etcd-clients */
  const title = `etcd's robustness framework accepts the history of a cluster with faults, round ${seed}: ${workload}, ${name}`;
  void test(title, options, (context) => assertAccepted(context, plan));
  if (mutant === undefined || IS_SHORT) continue;
  /** @guarantee etcd-clients */
  const mutantTitle = `etcd's robustness framework rejects the history of a mutant, round ${seed}: ${workload}, ${mutant.name}`;
  void test(mutantTitle, options, (context) => assertCaught(context, plan, mutant));
}
