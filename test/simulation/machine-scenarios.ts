/**
 * Runs a state machine under the nemesis, while a deployment moves its processes through three versions, and from
 * format 1 to format 2.
 *
 * Each command appends a unique ID to a list, so the final list is the order of all commands. Every result and query
 * names a position in it, which makes linearizability a matter of comparing positions with the times of the calls.
 */
import { scopeOf } from "../../src/client/scope/scope.ts";
import { EngineError } from "../../src/errors.ts";
import { preloadInspection } from "../../src/engine/feature-metrics.ts";
import type { DefinedMachine, Machine } from "../../src/features/machines/api.ts";
import { defineMachine } from "../../src/features/machines/client/define-machine.ts";
import type { SimRandom } from "../../src/testing/simulated/sim-random.ts";
import { FaultyCluster, type FaultyNode } from "../../src/testing/test/faulty-cluster.ts";
import { CheckFailure } from "./checkers/history.ts";
import { generatePlan, type SwarmProfile } from "./fault-plan.ts";
import { Nemesis } from "./nemesis.ts";
import { ObservedCluster } from "./observed-cluster.ts";
import type { Scenarios } from "./scenario-tests.ts";

const VERSIONS = 3;
const FAULTS_MS = 12_000;
const HEAL_MS = 90_000;
/** Makes a snapshot due every few dozen commands. It compresses well, so the simulated disks stay fast. */
const PADDING = "x".repeat(8_000);

/** An entry is a command's ID with the version that applied it, or the mark of a migration. */
type List = { entries: string[] };
type Input = { id: string; fails: boolean; padding: string };
type ListMachine = DefinedMachine<List, { append(state: List, input: Input): readonly [number, number] }, {}>;

function release(version: number): ListMachine {
  return defineMachine({
    name: "list",
    version,
    previous: version === 1 ? undefined : release(version - 1),
    migrate: (state: List) => (state.entries.push(`migrated v${version}`), state),
    initial: { entries: [] as string[] },
    commands: {
      append({ entries }, { id, fails }: Input) {
        entries.push(`${id} v${version}`);
        if (fails) throw new RangeError("refused by the command");
        return [countCommands(entries), version] as const;
      },
    },
  });
}

const isCommand = (entry: string): boolean => !entry.startsWith("migrated");
const countCommands = (entries: readonly string[]): number => entries.filter(isCommand).length;

interface Call {
  /** Undefined for a query. */
  readonly id: string | undefined;
  readonly calledAt: number;
  endedAt: number;
  outcome: "unknown" | "acknowledged" | "rejected";
  /** The number of commands that it saw, including its own. */
  count: number;
  version: number;
}

class MachineSimulation {
  readonly #cluster: ObservedCluster;
  readonly #nemesis: Nemesis;
  readonly #calls: Call[] = [];
  readonly #open = new Map<string, { readonly machine: Machine<ListMachine>; readonly boot: number; readonly version: number }>();
  /** The version that a process gets when it opens the machine. */
  #deployed = 1;
  #isStopped = false;
  #failure: Error | undefined;

  constructor(seed: number, profile: SwarmProfile) {
    const plan = generatePlan(new FaultyCluster({ seed, nodes: 0 }).random.split("plan"), {
      nodes: 3,
      faultsMs: FAULTS_MS,
      ...profile,
    });
    const { nodes, clockDrift, segmentBytes, electionTimeoutMs, heartbeatMs, minSnapshotLogBytes } = plan;
    // With so little history and space for retained entries, a process that was paused or cut off has to load a snapshot.
    const engine = {
      electionTimeoutMs,
      heartbeatMs,
      leaseTtlMs: 2_000,
      limits: { maxDataBytes: 1 << 20 },
      history: { minRevisions: 10, maxRevisions: 40 },
      log: () => {},
    };
    this.#cluster = new ObservedCluster({ seed, nodes, clockDrift, segmentBytes, engine, node: { minSnapshotLogBytes } });
    this.#nemesis = new Nemesis(this.#cluster, plan);
    this.#cluster.onOpened = (node) => void this.#runProcess(node).catch((error: unknown) => this.#onError(error));
  }

  async run(): Promise<void> {
    const { scheduler, nodes } = this.#cluster;
    for (const node of nodes) this.#cluster.start(node);
    await this.#waitUntil("every process has opened the machine", () => this.#open.size === nodes.length);
    this.#nemesis.start();
    for (; this.#deployed < VERSIONS; this.#deployed++) await scheduler.advance(FAULTS_MS / VERSIONS);
    await scheduler.advance(FAULTS_MS / VERSIONS);
    this.#nemesis.stop();
    const isCurrent = ({ name, boot }: FaultyNode): boolean =>
      this.#open.get(name)?.boot === boot && this.#open.get(name)!.machine.version === VERSIONS;
    await this.#waitUntil("the last version has taken effect", () => nodes.every(isCurrent));
    await scheduler.advance(1_000);
    this.#isStopped = true;
    await scheduler.advance(10_000);
    const lists: (readonly string[])[] = [];
    for (const { machine } of this.#open.values())
      machine
        .query(({ entries }) => entries)
        .then(
          (list) => lists.push(list),
          (error: Error) => (this.#failure ??= error),
        );
    await this.#waitUntil("every process has returned its list", () => lists.length === nodes.length);
    if (new Set(lists.map(String)).size > 1) throw new CheckFailure("replicas equal", "two processes have different lists");
    checkEntries(lists[0]!, this.#calls);
    checkOrder(lists[0]!.filter(isCommand), this.#calls);
  }

  /** Replaces its handle whenever a version is deployed, after a delay of its own. */
  async #runProcess(node: FaultyNode): Promise<void> {
    const { name, boot, process, engine } = node;
    scopeOf(engine!).host.featureLevel = () => Math.min(this.#deployed, 2);
    const random = this.#cluster.random.split(`machine ${name} ${boot}`);
    const sleep = (ms: number): Promise<void> => new Promise((resolve) => process!.applicationClock.setTimer(ms, resolve));
    for (;;) {
      const version = this.#deployed;
      const opening = engine!.machine(release(version), { onError: (error) => this.#onError(error) });
      const machine = await opening.catch((error: unknown) => this.#onError(error));
      if (machine === undefined) {
        await sleep(500);
        continue;
      }
      this.#open.set(name, { machine, boot, version });
      const runCaller = async (caller: number): Promise<void> => {
        for (let calls = 0; this.#open.get(name)?.machine === machine && !this.#isStopped; calls++) {
          await this.#call(machine, `${name}.${boot}.${version}.${caller}.${calls}`, random);
          await sleep(random.below(80));
        }
      };
      for (const caller of [1, 2, 3]) void runCaller(caller).catch((error: unknown) => this.#onError(error));
      while (this.#deployed === version) await sleep(500 + random.below(2_000));
      this.#open.delete(name);
      await machine.close();
    }
  }

  async #call(machine: Machine<ListMachine>, id: string, random: SimRandom): Promise<void> {
    const { scheduler } = this.#cluster;
    const isQuery = random.chance(0.4);
    const call: Call = {
      id: isQuery ? undefined : id,
      calledAt: scheduler.now,
      endedAt: Infinity,
      outcome: "unknown",
      count: 0,
      version: 0,
    };
    this.#calls.push(call);
    const input = { id, fails: random.chance(0.1), padding: PADDING };
    const options = { timeoutMs: 300 + random.below(2_000), idempotencyKey: random.chance(0.5) ? id : undefined };
    for (let attempt = 0, mayHaveApplied = false; attempt < (options.idempotencyKey === undefined ? 1 : 3); attempt++) {
      try {
        const consistency = random.chance(0.5) ? "lease" : "linearizable";
        if (isQuery) call.count = await machine.query({ consistency }, ({ entries }) => countCommands(entries));
        else [call.count, call.version] = await machine.execute("append", input, options);
        [call.outcome, call.endedAt] = ["acknowledged", Math.min(call.endedAt, scheduler.now)];
        // A client may also repeat a request whose response it has lost.
        if (isQuery || random.chance(0.8)) return;
      } catch (error) {
        if (!input.fails || (error as Error).name !== "RangeError") this.#onError(error);
        mayHaveApplied ||= EngineError.is(error) && error.mayHaveApplied && !input.fails;
        if (call.outcome !== "acknowledged") call.outcome = mayHaveApplied ? "unknown" : "rejected";
      }
    }
  }

  /** Faults explain outages, and a deployment explains an old process that has been overtaken. */
  #onError(error: unknown): void {
    const expected = ["TIMEOUT", "UNAVAILABLE", "CLOSED", "NO_SPACE", "COMPACTED", "OVERLOADED", "INCOMPATIBLE", "DISK_FAILED"];
    if (EngineError.is(error) && error.message.includes("has diverged in this process"))
      this.#failure ??= new CheckFailure("replicas equal", error.message);
    else if (!EngineError.is(error) || !expected.includes(error.code)) this.#failure ??= error as Error;
  }

  async #waitUntil(description: string, condition: () => boolean): Promise<void> {
    const { scheduler } = this.#cluster;
    for (const deadline = scheduler.now + HEAL_MS; this.#failure === undefined && !condition(); await scheduler.advance(100))
      if (scheduler.now > deadline) throw new CheckFailure("liveness", `timed out waiting until ${description}`);
    if (this.#failure !== undefined) throw this.#failure;
  }
}

function checkEntries(list: readonly string[], calls: readonly Call[]): void {
  const positions = new Map<string, { readonly count: number; readonly version: number }>();
  let current = 1;
  for (const [id, version] of list.map((entry) => entry.split(" v") as [string, string])) {
    if (id === "migrated") current++;
    if (Number(version) !== current) throw new CheckFailure("versions", `${id} has version ${version} amid version ${current}`);
    if (positions.has(id)) throw new CheckFailure("exactly once", `${id} was applied twice`);
    if (id !== "migrated") positions.set(id, { count: positions.size + 1, version: current });
  }
  if (positions.size < 50) throw new CheckFailure("liveness", `only ${positions.size} commands were applied`);
  for (const { id, outcome, count, version } of calls) {
    if (id === undefined) continue;
    const position = positions.get(id);
    if (outcome === "rejected" && position !== undefined)
      throw new CheckFailure("exactly once", `${id} was rejected, but applied`);
    if (outcome !== "acknowledged") continue;
    if (position?.count !== count)
      throw new CheckFailure("exactly once", `${id} was acknowledged at ${count}, not ${position?.count}`);
    if (position.version !== version) throw new CheckFailure("versions", `${id} was acknowledged under version ${version}`);
  }
}

/** A call must be positioned after all that had ended before it began. A query that counts N commands follows the Nth. */
function checkOrder(commands: readonly string[], calls: readonly Call[]): void {
  const counts = new Map(commands.map((entry, at) => [entry.split(" ")[0], at + 1]));
  const placed = calls.flatMap((call) => {
    const position =
      call.id === undefined ? (call.outcome === "acknowledged" ? call.count + 0.5 : undefined) : counts.get(call.id);
    return position === undefined ? [] : [{ ...call, position }];
  });
  let earliestEnd = Infinity;
  for (const { id, position, calledAt, endedAt } of placed.toSorted(
    (a, b) => b.position - a.position || b.calledAt - a.calledAt,
  )) {
    if (earliestEnd < calledAt)
      throw new CheckFailure(
        "linearizability",
        `${id ?? "a query"} is at ${position}, but a later position was returned before it`,
      );
    earliestEnd = Math.min(earliestEnd, endedAt);
  }
}

function under(faults: SwarmProfile["faults"]): Scenarios[string] {
  return async (seed) => {
    await preloadInspection();
    await new MachineSimulation(seed, {
      faults,
      maxFaultMs: 3_000,
      electionTimeoutMs: 300,
      heartbeatMs: 50,
    } as SwarmProfile).run();
  };
}

export const SCENARIOS: Scenarios = {
  crashes: under({ crash: 2, crashLeader: 2, crashAll: 1, kill: 1, close: 1 }),
  partitions: under({ partition: 2, oneWay: 1, isolateLeader: 2, reset: 1, pause: 2, pauseLeader: 1 }),
  "disks and clocks": under({ slowDisk: 1, fullDisk: 1, wallJump: 1, suspend: 1, crash: 1 }),
};
