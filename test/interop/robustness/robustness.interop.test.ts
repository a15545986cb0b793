/**
 * Runs etcd's robustness framework against three processes. Each round starts a cluster, runs one of
 * the framework's workloads through one fault, and validates linearizability, the watch guarantees,
 * reads of past revisions and the members' hashes. ETCD_ROBUSTNESS names the program built from driver/.
 *
 * D_ENGINE_ROBUSTNESS_ROUNDS sets the number of rounds. 44 cover every workload with every fault.
 * D_ENGINE_ROBUSTNESS_FROM sets the first round.
 */
import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { CliProcess } from "../../../src/cli/test/processes.ts";
import { startServed } from "../../../src/server/test/wire.ts";
import { SimRandom } from "../../../src/testing/simulated/sim-random.ts";
import { Nemesis } from "../../chaos/nemesis.ts";
import type { MembershipReport } from "../../chaos/member-protocol.ts";
import { ChaosMembers } from "../../chaos/members.ts";
import { ProxyNetwork } from "../../chaos/proxy-network.ts";
import { persistedRequests } from "./persisted-requests.ts";
import { temporaryDirectory } from "../../support/temporary-directory.ts";

const { ETCD_ROBUSTNESS: DRIVER, D_ENGINE_ROBUSTNESS_ROUNDS: ROUNDS = "4", D_ENGINE_ROBUSTNESS_FROM: FROM = "1" } = process.env;
const NAMES = ["n1", "n2", "n3"];
const WORKLOADS = ["EtcdPutDeleteLease", "Kubernetes", "EtcdPut", "KubernetesCreateDelete"];
/** The length is coprime to that of WORKLOADS, so that the rounds reach every pair. */
const FAULTS = [
  "kill -9 of the leader",
  "pause of the leader",
  "partition, leader alone",
  "member replacement",
  "kill -9 of all",
  "partition, one way",
  "pause",
  "replacement of a wiped member",
  "kill -9",
  "partition in halves",
  "kill -9 of a majority",
];
const PASSED = { assumptions: "Success", linearization: "Success", watch: "Success", serializable: "Success" };
/** The check that must reject each doctored history of driver/mutants.go. */
const MUTANTS = {
  "lost event": ["watch", /broke Reliable/],
  "repeated event": ["watch", /broke (Unique|Ordered)/],
  "progress goes back": ["watch", /broke Bookmarkable/],
  "wrong linearizable read": ["linearization", /illegal/],
  "wrong stale read": ["serializable", /didn't match/],
} as const;

interface Outcome {
  readonly verdict: typeof PASSED;
  readonly mutants: Readonly<Record<string, typeof PASSED>>;
  readonly operations: number;
  readonly failed: number;
  readonly staleReads: number;
  readonly events: number;
  readonly validationMs: number;
}

/** Replaces n2 or n3. n1 stays, because its log must be complete. */
async function replace(members: ChaosMembers, random: SimRandom, isRemovedFirst: boolean): Promise<void> {
  const victim = random.pick(members.all.slice(1));
  const victimRole = async (): Promise<string | undefined> => {
    const membership = await members.ask<MembershipReport>({ kind: "members" });
    return membership === undefined ? "unknown" : membership.members.find(({ name }) => name === victim.name)?.role;
  };
  if (isRemovedFirst) {
    victim.isWanted = false;
    while ((await victimRole()) !== undefined) {
      await members.ask({ kind: "change", change: { kind: "remove", name: victim.name } });
      await sleep(100);
    }
    await victim.retire();
    victim.isWanted = true;
  } else await victim.wipe();
  await victim.start();
  while (victim.status?.isReady !== true || (await victimRole()) !== "voter") await sleep(100);
}

async function runRound(context: TestContext, round: number, workload: string, fault: string): Promise<Outcome> {
  const violations: string[] = [];
  const log = (): void => {};
  // Registered before the directory, so that the members stop before it is removed.
  context.after(() => members.close());
  const members = new ChaosMembers({
    directory: temporaryDirectory(),
    network: await ProxyNetwork.open(NAMES),
    names: NAMES,
    initialMembers: NAMES,
    keepsLog: true,
    log,
    onNotification: () => {},
    onViolation: (violation) => violations.push(violation),
  });
  await members.start();
  const flags = [`-traffic=${workload}`, `-mutants=${round === 0}`, ...members.all.map(({ clientAddress }) => clientAddress)];
  const driver = new CliProcess(context, flags, { command: [DRIVER!] });
  await driver.waitForOutput(/^running$/m);

  const random = new SimRandom(round);
  if (fault.includes("replacement")) await replace(members, random, fault === "member replacement");
  // The fault outlasts the election timeout.
  else assert.ok(await new Nemesis(members, { random, log }).inject(fault, random.between(2_000, 3_500)));
  driver.child.stdin!.write("\n");
  // The driver has its own timeouts, which say what is missing.
  while (!driver.stdout.includes("recorded\n") && driver.child.exitCode === null)
    await sleep(100, undefined, { signal: context.signal });
  await driver.waitForOutput(/^recorded$/m);

  await members.close();
  assert.deepEqual(violations, []);
  driver.child.stdin!.end(await persistedRequests(members.all[0]!.dataDir));
  await driver.exited;
  const outcome = JSON.parse((await driver.waitForOutput(/^outcome (.*)\n/m))[1]!) as Outcome;
  const { verdict, operations, failed, staleReads, events, validationMs } = outcome;
  const counts = {
    operations,
    "operations that returned an error": failed,
    "reads of past revisions": staleReads,
    "watch events": events,
  };
  context.diagnostic(JSON.stringify({ counts, faults: { [fault]: 1 }, validationMs }));
  assert.deepEqual(verdict, PASSED, `${JSON.stringify(verdict)}\n${(driver.stdout + driver.stderr).slice(0, 20_000)}`);
  assert.ok(events > 0);
  return outcome;
}

/** The mutant for the hash check: two servers with different data at the same revision. */
async function assertDivergenceDetected(context: TestContext): Promise<void> {
  const servers = [await startServed(context), await startServed(context)];
  for (const { engine, address } of servers) await engine.put("key", address);
  const driver = new CliProcess(context, ["-hashes", ...servers.map(({ address }) => address)], { command: [DRIVER!] });
  assert.equal(await driver.exited, 1);
  assert.match(driver.stderr, /hash mismatch/);
}

const skip = DRIVER === undefined && "ETCD_ROBUSTNESS is not set";
for (let round = Number(FROM) - 1; round < Number(FROM) - 1 + Number(ROUNDS); round++) {
  const [workload, fault] = [WORKLOADS[round % WORKLOADS.length]!, FAULTS[round % FAULTS.length]!];
  const title = `etcd's robustness framework accepts the history of a cluster with faults, round ${round + 1}: ${workload}, ${fault}`;
  void test(title, { skip, timeout: 600_000 }, async (context) => {
    const { mutants } = await runRound(context, round, workload, fault);
    if (round > 0) return;
    await assertDivergenceDetected(context);
    for (const [name, [check, reason]] of Object.entries(MUTANTS)) {
      assert.match(mutants[name]![check], reason, name);
      context.diagnostic(JSON.stringify({ name, counts: { "doctored histories rejected": 1 } }));
    }
  });
}
