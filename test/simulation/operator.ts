/**
 * The simulated cluster's operator, which occasionally changes a member's advertised client address
 * or transfers leadership. After healing, every member must know every other's address. A
 * leadership transfer that reported success must really have happened.
 */
import type { Engine } from "../../src/engine/engine.ts";
import { internalsOf } from "../../src/engine/engine-internals.ts";
import { EngineError, type ErrorCode } from "../../src/errors.ts";
import { CheckFailure } from "./checkers/history.ts";
import type { SimRandom } from "../../src/testing/simulated/sim-random.ts";
import type { FaultyCluster, FaultyNode } from "../../src/testing/test/faulty-cluster.ts";

const MOVE_TIMEOUT_MS = 3_000;
/** Errors that a transfer may return during faults. */
const EXPECTED_ERROR_CODES: ReadonlySet<ErrorCode> = new Set<ErrorCode>([
  "REJECTED",
  "TIMEOUT",
  "CLOSED",
  "UNAVAILABLE",
  "OVERLOADED",
]);

export class Operator {
  /** How often each action was performed. */
  readonly counts: { announced: number; moved: number; notMoved: number } = { announced: 0, moved: 0, notMoved: 0 };
  readonly #cluster: FaultyCluster;
  readonly #leaders: ReadonlyMap<number, string>;
  readonly #random: SimRandom;
  readonly #onFailure: (error: unknown) => void;
  readonly #withdrawals = new WeakMap<Engine, () => void>();
  #isStopped = false;

  /** `leaders` has the leader of each term as `name#boot`, in the order of their elections. */
  constructor(cluster: FaultyCluster, leaders: ReadonlyMap<number, string>, onFailure: (error: unknown) => void) {
    this.#leaders = leaders;
    this.#cluster = cluster;
    this.#random = cluster.random.split("operator");
    this.#onFailure = onFailure;
  }

  /** Starts the operator. `everyMs` is the mean interval between actions. */
  start(everyMs: number): void {
    const next = (): void => {
      this.#cluster.scheduler.after(-Math.log(1 - this.#random.fraction()) * everyMs, () => {
        if (this.#isStopped) return;
        this.#act();
        next();
      });
    };
    next();
  }

  /**
   * Gives each member a final address and stops. Returns a predicate for whether every member knows
   * all addresses.
   */
  stop(nodes: readonly FaultyNode[]): () => boolean {
    this.#isStopped = true;
    const urls = new Map(nodes.map((node) => [node.memberId, [`http://${node.name}:2379/last`]]));
    for (const node of nodes) this.#announce(node, urls.get(node.memberId)!);
    return () => nodes.every(({ engine }) => engine !== undefined && knowsAddresses(engine, urls));
  }

  #act(): void {
    const running = this.#cluster.nodes.filter((node) => node.process?.isRunning === true && node.engine !== undefined);
    if (running.length === 0) return;
    const node = this.#random.pick(running);
    if (this.#random.chance(0.6)) {
      const urls = Array.from({ length: this.#random.below(3) }, () => `http://${node.name}:${this.#random.below(100)}`);
      this.#announce(node, urls);
      return;
    }
    // A node that has not opened yet has no ID.
    const picked = this.#random.chance(0.7) ? this.#random.pick(this.#cluster.nodes).memberId : "";
    const to = picked === "" ? undefined : picked;
    const { engine } = node;
    node.process?.deliver(() => {
      this.#move(engine!, to).catch(this.#onFailure);
    });
  }

  #announce(node: FaultyNode, urls: readonly string[]): void {
    const { engine } = node;
    node.process?.deliver(() => {
      const { addresses } = internalsOf(engine!)!;
      const withdraw = addresses.add(urls);
      this.#withdrawals.get(engine!)?.();
      this.#withdrawals.set(engine!, withdraw);
      this.counts.announced++;
    });
  }

  async #move(engine: Engine, to: string | undefined): Promise<void> {
    const before = knownLeader(engine);
    const electionsBefore = this.#leaders.size;
    const target = this.#cluster.nodes.find(({ memberId }) => memberId === to);
    try {
      await engine.cluster.moveLeader(to, { timeoutMs: MOVE_TIMEOUT_MS });
    } catch (error) {
      if (!EngineError.is(error) || !EXPECTED_ERROR_CODES.has(error.code)) throw error;
      this.counts.notMoved++;
      return;
    }
    this.counts.moved++;
    const after = knownLeader(engine);
    // The target may already lead without the caller knowing it, and the caller may learn of that and of later elections at once.
    const sinceCall = [...this.#leaders].slice(Math.max(0, electionsBefore - 1));
    const elected = sinceCall.filter(([, leader]) => leader.startsWith(`${target?.name}#`));
    const targetTerms = [...elected.map(([term]) => term), ...(before !== undefined && before.id === to ? [before.term] : [])];
    const wasSucceeded = targetTerms.some((term) => term < (after?.term ?? Number.POSITIVE_INFINITY));
    // The caller may know no leader at either time, if the next transfer has begun by the time that it learns of its own.
    const hasChanged = (before ?? after) === undefined ? this.#leaders.size > electionsBefore : after?.term !== before?.term;
    const hasMoved = to === undefined ? hasChanged : after?.id === to || wasSucceeded;
    if (!hasMoved)
      throw new CheckFailure(
        "leadership transfer",
        `to ${to ?? "anyone"} from ${JSON.stringify(before)}: ${JSON.stringify(after)}`,
      );
  }
}

/** Unlike leader(), this includes a member that has won its election and is still catching up. */
function knownLeader(engine: Engine): { readonly id: string; readonly term: number } | undefined {
  const { leader, term } = internalsOf(engine)!.status.node;
  return leader === undefined ? undefined : { id: leader, term };
}

function knowsAddresses(engine: Engine, urls: ReadonlyMap<string, readonly string[]>): boolean {
  const { members } = internalsOf(engine)!.status.members.value;
  return [...urls].every(
    ([id, expected]) => members.find((member) => member.id === id)?.clientAddresses.join(" ") === expected.join(" "),
  );
}
