/**
 * Runs fenced commands, timers, effects, watched queries and callers without a copy under the nemesis, while a manual upgrade
 * moves the processes to a second version.
 *
 * Each command appends a record to a list, so the final list is the order of all commands. A model replays it, and says which
 * timers and effects were due.
 */
import { EngineError } from "../../src/errors.ts";
import { preloadInspection } from "../../src/engine/feature-metrics.ts";
import type { LockContext } from "../../src/features/locks/api.ts";
import type { Machine, RemoteMachine } from "../../src/features/machines/api.ts";
import { defineMachine } from "../../src/features/machines/client/define-machine.ts";
import type { SimRandom } from "../../src/testing/simulated/sim-random.ts";
import { FaultyCluster, type FaultyNode } from "../../src/testing/test/faulty-cluster.ts";
import { CheckFailure } from "./checkers/history.ts";
import { generatePlan, type SwarmProfile } from "./fault-plan.ts";
import { Nemesis } from "./nemesis.ts";
import { ObservedCluster } from "./observed-cluster.ts";
import type { Scenarios } from "./scenario-tests.ts";

const FAULTS_MS = 12_000;
const HEAL_MS = 90_000;
const DELAY_MS_MAX = 4_000;
const TIMER_NAMES = 40;
/** Makes a snapshot due every few dozen commands. */
const PADDING = "x".repeat(6_000);
const EXPECTED_CODES = [
  "TIMEOUT",
  "UNAVAILABLE",
  "CLOSED",
  "NO_SPACE",
  "COMPACTED",
  "OVERLOADED",
  "DISK_FAILED",
  "LOST",
  "REJECTED",
];

type Action = { id: string; timer: string; delayMs: number | undefined; fence: number; fails: boolean };
type Applied = ({ kind: "action"; token: number } & Action) | { kind: "fired"; id: string; timer: string };
type Stamped = Applied & { atMs: number };

const v1 = defineMachine({
  name: "actions",
  initial: { records: [] as Stamped[] },
  effects: { acted: "" },
  commands: {
    act({ records }, { action }: { action: Action; padding: string }, { setTimer, cancelTimer, emit, nextToken, sentAt }) {
      const { id, timer, delayMs } = action;
      if (delayMs === undefined) cancelTimer(timer);
      else setTimer(timer, { delayMs }, "fire", { id, timer });
      emit("acted", id);
      records.push({ kind: "action", ...action, token: nextToken(), atMs: sentAt.getTime() });
      if (action.fails) throw new RangeError("refused by the command");
      return records.length;
    },
    fire: ({ records }, input: { id: string; timer: string }, { sentAt }) =>
      records.push({ kind: "fired", ...input, atMs: sentAt.getTime() }),
  },
});
const v2 = defineMachine({ ...v1, version: 2, previous: v1, migrate: undefined });

class ActionSimulation {
  readonly #cluster: ObservedCluster;
  readonly #nemesis: Nemesis;
  readonly #open = new Map<string, { readonly machine: Machine<typeof v1>; readonly boot: number }>();
  /** The position of each acknowledged action, or "rejected". */
  readonly #outcomes = new Map<string, number | "rejected">();
  /** The IDs under which each action's effect has run, and whether a run has succeeded. */
  readonly #effects = new Map<string, { ids: Set<string>; isDone: boolean }>();
  /** The length that each open process's watched query has last yielded. */
  readonly #watched = new Map<string, number>();
  #highestAcknowledged = 0;
  #deployed = 1;
  #isConfirmed = false;
  #isStopped = false;
  #failure: Error | undefined;

  constructor(seed: number, profile: SwarmProfile) {
    const random = new FaultyCluster({ seed, nodes: 0 }).random.split("plan");
    const plan = generatePlan(random, { nodes: 3, faultsMs: FAULTS_MS, ...profile });
    const { nodes, clockDrift, segmentBytes, electionTimeoutMs, heartbeatMs, minSnapshotLogBytes } = plan;
    const engine = { electionTimeoutMs, heartbeatMs, leaseTtlMs: 2_000, limits: { maxDataBytes: 8 << 20 }, log: () => {} };
    this.#cluster = new ObservedCluster({ seed, nodes, clockDrift, segmentBytes, engine, node: { minSnapshotLogBytes } });
    this.#nemesis = new Nemesis(this.#cluster, plan);
    this.#cluster.onOpened = (node) => void this.#runProcess(node).catch(this.#onError);
  }

  async run(): Promise<void> {
    const { scheduler, nodes } = this.#cluster;
    const machines = () =>
      nodes.flatMap(({ name, boot }) => (this.#open.get(name)?.boot === boot ? [this.#open.get(name)!.machine] : []));
    for (const node of nodes) this.#cluster.start(node);
    await this.#waitUntil("every process has opened the machine", () => machines().length === nodes.length);
    this.#nemesis.start();
    await scheduler.advance(FAULTS_MS / 2);
    this.#deployed = 2;
    await scheduler.advance(FAULTS_MS / 2);
    this.#nemesis.stop();
    await scheduler.advance(3_000);
    if (machines().some(({ version }) => version > 1)) throw new CheckFailure("manual upgrade", "it was never confirmed");
    this.#isConfirmed = true;
    await this.#waitUntil(
      "the upgrade has taken effect",
      () => machines().filter(({ version }) => version === 2).length === nodes.length,
    );
    this.#isStopped = true;
    await scheduler.advance(DELAY_MS_MAX + 9_000);
    let records: readonly Stamped[] | undefined;
    machines()[0]!
      .query((state) => state.records)
      .then(
        (all) => (records = all),
        (error: Error) => (this.#failure ??= error),
      );
    await this.#waitUntil("a process has returned its list", () => records !== undefined);
    checkTimers(records!);
    const actions = checkActions(records!, this.#outcomes);
    if ([...this.#watched.values()].some((length) => length !== records!.length))
      throw new CheckFailure("watched queries", "one has not yielded the last result");
    for (const [id, { ids }] of this.#effects)
      if (!actions.has(id) || ids.size > 1) throw new CheckFailure("effects", `that of ${id} has no command, or several IDs`);
    if (new Set([...this.#effects.values()].flatMap(({ ids }) => [...ids])).size < this.#effects.size)
      throw new CheckFailure("effects", "two of them share an ID");
    await this.#waitUntil("the effects have all run", () => actions.values().every((id) => this.#effects.get(id)?.isDone));
  }

  async #runProcess(node: FaultyNode): Promise<void> {
    const { name, boot, process } = node;
    const engine = node.engine!;
    const random = this.#cluster.random.split(`machine ${name} ${boot}`);
    const sleep = (ms: number): Promise<void> => new Promise((resolve) => process!.applicationClock.setTimer(ms, resolve));
    const options = { onError: this.#onError };
    const remote = await engine.remoteMachine<typeof v1>(v1.name);
    let run: LockContext | undefined;
    let calls = 0;
    engine.whileLeader("lead", options, (context) => void (run = context));
    for (;;) {
      const version = this.#deployed;
      const effectPolicy = { backoff: { delayMs: 100, maxDelayMs: 500 }, maxAttempts: 1_000, maxStalls: 1_000 };
      const machine = await engine
        .machine(version === 1 ? v1 : v2, { ...options, effectPolicy, upgrade: "manual" })
        .catch(this.#onError);
      if (machine === undefined) {
        await sleep(500);
        continue;
      }
      this.#open.set(name, { machine, boot });
      machine.work("acted", { concurrency: 4, onError: () => {} }, async (id, { effectId }) => {
        const effect = this.#effects.getOrInsert(id, { ids: new Set(), isDone: false });
        effect.ids.add(effectId);
        await sleep(random.below(20));
        if (random.chance(0.2)) throw new Error("failed");
        effect.isDone = true;
      });
      this.#watch(name, machine).catch(this.#onError);
      const runCaller = async (target: Machine<typeof v1> | RemoteMachine<typeof v1>, isFenced: boolean): Promise<void> => {
        while (this.#open.get(name)?.machine === machine && !this.#isStopped) {
          if (!isFenced || run?.signal.aborted === false)
            await this.#act(target, `${name}.${boot}.${calls++}`, isFenced ? run : undefined, random);
          if (target === remote) await this.#read(remote);
          await sleep(random.below(isFenced ? 200 : 1_200));
        }
      };
      for (const target of [machine, remote])
        for (const isFenced of [false, true]) runCaller(target, isFenced).catch(this.#onError);
      while (this.#deployed === version) {
        await sleep(500 + random.below(2_000));
        if (this.#isConfirmed && machine.version === 1 && version === 2) await machine.upgrade().catch(this.#onError);
      }
      this.#open.delete(name);
      await machine.close();
    }
  }

  async #act(
    target: Machine<typeof v1> | RemoteMachine<typeof v1>,
    id: string,
    fence: LockContext | undefined,
    random: SimRandom,
  ): Promise<void> {
    const delayMs = random.chance(0.15) ? undefined : random.below(DELAY_MS_MAX);
    const action = { id, timer: `t${random.below(TIMER_NAMES)}`, delayMs, fence: fence?.token ?? 0, fails: random.chance(0.1) };
    const options = { fence, timeoutMs: 8_000, idempotencyKey: random.chance(0.5) ? id : undefined };
    try {
      const position = await target.execute("act", { action, padding: PADDING }, options);
      this.#outcomes.set(id, position);
      this.#highestAcknowledged = Math.max(this.#highestAcknowledged, position);
    } catch (error) {
      if (!action.fails || (error as Error).name !== "RangeError") this.#onError(error);
      if (!EngineError.is(error) || !error.mayHaveApplied) this.#outcomes.set(id, "rejected");
    }
  }

  async #read(remote: RemoteMachine<typeof v1>): Promise<void> {
    const position = this.#highestAcknowledged;
    if (position === 0) return;
    try {
      if ((await remote.get(["records", position - 1, "id"])) !== undefined) return;
      this.#failure ??= new CheckFailure("linearizability", `a caller without a copy missed the command at ${position}`);
    } catch (error) {
      this.#onError(error);
    }
  }

  async #watch(name: string, machine: Machine<typeof v1>): Promise<void> {
    let last = { value: -1, revision: 0 };
    for await (const update of machine.watchQuery(({ records }) => records.length)) {
      if (update.value <= last.value || update.revision <= last.revision)
        throw new CheckFailure("watched queries", `${JSON.stringify(update)} follows ${JSON.stringify(last)}`);
      this.#watched.set(name, (last = update).value);
    }
  }

  readonly #onError = (error: unknown): undefined => {
    if (EngineError.is(error) && error.message.includes("has diverged in this process"))
      this.#failure ??= new CheckFailure("replicas equal", error.message);
    else if (!EngineError.is(error) || !EXPECTED_CODES.includes(error.code)) this.#failure ??= error as Error;
  };

  async #waitUntil(description: string, condition: () => boolean): Promise<void> {
    const { scheduler } = this.#cluster;
    for (const deadline = scheduler.now + HEAL_MS; this.#failure === undefined && !condition(); await scheduler.advance(100))
      if (scheduler.now > deadline) throw new CheckFailure("liveness", `timed out waiting until ${description}`);
    if (this.#failure !== undefined) throw this.#failure;
  }
}

function checkTimers(records: readonly Stamped[]): void {
  const pending = new Map<string, { readonly id: string; readonly dueAtMs: number }>();
  for (const record of records) {
    const { id, timer, atMs } = record;
    if (record.kind === "fired") {
      if (pending.get(timer)?.id !== id) throw new CheckFailure("timers", `that of ${id} has fired, but was not pending`);
      if (atMs < pending.get(timer)!.dueAtMs) throw new CheckFailure("timers", `that of ${id} has fired early`);
    }
    if (record.kind === "action" && record.delayMs !== undefined) pending.set(timer, { id, dueAtMs: atMs + record.delayMs });
    else pending.delete(timer);
  }
  if (pending.size > 0) throw new CheckFailure("timers", `${pending.size} of them have never fired`);
}

/** Returns the IDs of the actions that were applied. */
function checkActions(records: readonly Stamped[], outcomes: ReadonlyMap<string, number | "rejected">): Set<string> {
  const positions = new Map<string, number>();
  let [fence, token] = [0, 0];
  for (const [at, record] of records.entries()) {
    if (record.kind !== "action") continue;
    if (positions.has(record.id)) throw new CheckFailure("exactly once", `${record.id} was applied twice`);
    if (record.fence > 0 && record.fence < fence) throw new CheckFailure("fences", `${record.id} follows a successor's command`);
    if (record.token <= token) throw new CheckFailure("tokens", `${record.token} follows ${token}`);
    [fence, token] = [Math.max(fence, record.fence), record.token];
    positions.set(record.id, at + 1);
  }
  for (const [id, outcome] of outcomes)
    if ((positions.get(id) ?? "rejected") !== outcome)
      throw new CheckFailure("exactly once", `${id} was ${outcome}, not ${positions.get(id)}`);
  if (positions.size < 50 || fence === 0) throw new CheckFailure("liveness", `only ${positions.size} commands were applied`);
  return new Set(positions.keys());
}

function under(faults: SwarmProfile["faults"]): Scenarios[string] {
  return async (seed) => {
    await preloadInspection();
    await new ActionSimulation(seed, {
      faults,
      maxFaultMs: 3_000,
      electionTimeoutMs: 300,
      heartbeatMs: 50,
    } as SwarmProfile).run();
  };
}

export const SCENARIOS: Scenarios = {
  crashes: under({ crash: 2, crashLeader: 2, crashAll: 1, kill: 1, close: 1 }),
  partitions: under({ partition: 2, oneWay: 1, isolateLeader: 3, reset: 1, pause: 1, pauseLeader: 1 }),
  "disks and clocks": under({ slowDisk: 1, fullDisk: 1, suspend: 1, crash: 1 }),
};
