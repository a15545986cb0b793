/** The part of a simulated day in which every replica takes part in a distribution, a semaphore and shared locks. */
import { EngineError } from "../../errors.ts";
import type { SimRandom } from "../../testing/simulated/sim-random.ts";
import type { Client } from "../../client/client.ts";
import type { LockContext } from "../locks/api.ts";
import { whenAborted } from "../../client/test/wait-helpers.ts";
import type { SoakChecker } from "./soak-checker.ts";
import type { FaultyProcess } from "../../testing/test/faulty-process.ts";

const ITEMS = Array.from({ length: 12 }, (_, at) => `item${at}`);
const REPLICAS = 5;
const PERMITS = 2;
const NAMES = ["locks/a", "locks/b", "locks/c"];
const OUTAGE_CODES: ReadonlySet<string> = new Set(["LOST", "TIMEOUT", "UNAVAILABLE", "NOT_FOUND"]);

interface Replica {
  readonly engine: Client;
  readonly process: FaultyProcess;
  readonly random: SimRandom;
  readonly owner: string;
}

/** A function that is running under a lease. */
interface Holder {
  readonly name: string;
  readonly owner: string;
  readonly isShared: boolean;
  /** Whether the holder has reason to believe that it is entitled to run. */
  isEntitled(): boolean;
}

/** An item whose key is gone although its lease is valid was given away while it was still running. */
function hasLostLease({ throwIfLost }: LockContext): boolean {
  try {
    throwIfLost();
    return false;
  } catch (error) {
    return !EngineError.is(error, "LOST") || error.details.resource !== "item";
  }
}

/** One per simulation. */
export class SoakCoordination {
  readonly #checker: SoakChecker;
  readonly #holders = new Set<Holder>();
  readonly #lockedSinceCheck = new Set<Client>();
  #permitsSinceCheck = 0;
  readonly #tokens = new Map<string, number>();

  constructor(checker: SoakChecker) {
    this.#checker = checker;
  }

  start(replica: Replica): void {
    const { engine, process, random, owner } = replica;
    const checker = this.#checker;
    const sleep = (ms: number): Promise<void> => new Promise((resolve) => void process.applicationClock.setTimer(ms, resolve));
    const onError = (error: unknown): void =>
      checker.check(EngineError.is(error) && OUTAGE_CODES.has(error.code), "error", String(error));
    const hold = async (name: string, context: LockContext, work: Promise<unknown>, isShared = false): Promise<void> => {
      const holder = { name, owner, isShared, isEntitled: () => process.alive && !hasLostLease(context) };
      this.#holders.add(holder);
      await work;
      this.#holders.delete(holder);
    };

    engine.distribute("soak", ITEMS, { owner, onError, rebalanceDelayMs: 5_000 }, (item, context) => {
      const { signal, token } = context;
      checker.count("items started");
      checker.check(this.#holdersOf(item).length === 0, "item owner", `${item} started on ${owner} while it had an owner`);
      checker.check(token > (this.#tokens.get(item) ?? 0), "item owner", `${item} started with the old token ${token}`);
      this.#tokens.set(item, token);
      return hold(
        item,
        context,
        whenAborted(signal).then(() => sleep(random.below(2_000))),
      );
    });

    const repeat = async (step: () => Promise<unknown>): Promise<void> => {
      for (;;) {
        await step().catch(onError);
        await sleep(random.below(6_000));
      }
    };
    // The functions deliberately ignore their signals.
    const usePermit = (permit: LockContext): Promise<void> => {
      const { length } = this.#holdersOf("semaphore");
      checker.check(length < PERMITS, "permits", `${owner} got a permit while ${length} were held`);
      checker.count(length === 0 ? "permits held alone" : "permits held together");
      this.#permitsSinceCheck++;
      return hold("semaphore", permit, sleep(random.below(4_000)));
    };
    const useLock = (names: readonly string[], isShared: boolean, lock: LockContext): Promise<unknown> => {
      const others = names.flatMap((name) => this.#holdersOf(name));
      const isCompatible = others.every((other) => isShared && other.isShared);
      checker.check(isCompatible, "exclusion", `${owner} locked ${names.join()} while ${others[0]?.owner} held it`);
      checker.count(others.length === 0 ? "locks held alone" : "locks held together");
      this.#lockedSinceCheck.add(engine);
      const work = sleep(random.below(2_000));
      return Promise.all(names.map((name) => hold(name, lock, work, isShared)));
    };
    const lockSome = (): Promise<unknown> => {
      const names = random.shuffle(NAMES).slice(0, 1 + random.below(NAMES.length));
      const isShared = random.chance(0.6);
      const options = { owner, mode: isShared ? "shared" : "exclusive", timeoutMs: Number.POSITIVE_INFINITY } as const;
      return engine.withLock(names.length === 1 ? names[0]! : names, options, (lock) => useLock(names, isShared, lock));
    };
    repeat(() => engine.semaphore("soak", { permits: PERMITS }).withPermit({ owner }, usePermit)).catch(onError);
    repeat(lockSome).catch(onError);
  }

  /** Called at the end of each quiet period. */
  check(when: string): void {
    this.#checker.check(this.#permitsSinceCheck > 0, "progress", `no permit was acquired in the period that ended ${when}`);
    this.#permitsSinceCheck = 0;
    const { size } = this.#lockedSinceCheck;
    this.#checker.check(size >= REPLICAS, "lock progress", `only ${size} replicas got a lock in the period that ended ${when}`);
    this.#lockedSinceCheck.clear();
    const loads = new Map<string, number>();
    for (const item of ITEMS) {
      const [holder] = this.#holdersOf(item);
      this.#checker.check(holder !== undefined, "item unowned", `${item} has no owner ${when}`);
      if (holder !== undefined) loads.set(holder.owner, (loads.get(holder.owner) ?? 0) + 1);
    }
    const isEven = loads.size === REPLICAS && Math.max(...loads.values()) - Math.min(...loads.values()) <= 1;
    this.#checker.check(isEven, "item balance", `the loads are ${[...loads].join(" ")} ${when}`);
  }

  #holdersOf(name: string): Holder[] {
    return [...this.#holders].filter((holder) => holder.name === name && holder.isEntitled());
  }
}
