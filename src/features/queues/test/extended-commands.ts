/** Generates the commands of flows and of BullMQ's backend, and checks what must hold between parents and children. */
import assert from "node:assert/strict";
import { EMPTY_BYTES, mapKey, mapKeyToBytes } from "../../../core/bytes.ts";
import type { KvMachine } from "../../../core/kv/machine/machine.ts";
import type { SimRandom } from "../../../testing/simulated/sim-random.ts";
import {
  BULLMQ_KEY_MODE,
  FAILURE_POLICIES,
  type AddJobCommand,
  type ExtendedCommand,
  type ExtendedJob,
  type RunEnd,
} from "../commands/extended-commands.ts";
import { decodeJobReference, encodeJobReference } from "../commands/job-reference.ts";
import { readExtended, type ExtendedLookupResults } from "../state/extended-lookups.ts";
import { ACTIVE, BLOCKED, CANCELED, COMPLETED, isWaitingForChildren, listOf } from "../state/queue-records.ts";
import { namedRecords } from "./queue-commands.ts";

const NONE = Number.POSITIVE_INFINITY;
const ALL_LISTS = 0xffff;
const METADATA = mapKeyToBytes("{}");
const LOCKS = ["a", "a", "a", "a", "b", ""].map((lock) => mapKeyToBytes(lock));
const KEYS = [1, 2].map((name) => Uint8Array.of(BULLMQ_KEY_MODE, name));

/** A command, and the prefix of its queue. */
export interface Addressed {
  readonly prefix: Uint8Array;
  readonly command: ExtendedCommand;
}

export function addJobCommand(id: string, job: Partial<ExtendedJob> = {}): AddJobCommand {
  return {
    kind: "addJob",
    id: mapKeyToBytes(id),
    key: EMPTY_BYTES,
    keyWindowMs: 0,
    keyRules: 0,
    nowMs: 0,
    delayMs: 0,
    isLifo: false,
    waitsForChildren: false,
    parent: EMPTY_BYTES,
    ifFailed: "wait",
    isParentNew: false,
    metadata: METADATA,
    group: EMPTY_BYTES,
    options: EMPTY_BYTES,
    payload: EMPTY_BYTES,
    priority: 0,
    maxAttempts: 2,
    maxStalls: 3,
    ...job,
  };
}

/** Its job IDs are those of QueueCommandGenerator, so that the commands of both APIs meet. */
export class ExtendedCommandGenerator {
  readonly #random: SimRandom;
  readonly #prefixes: readonly Uint8Array[];
  readonly #ids: number;
  #flows = 0;

  constructor(random: SimRandom, prefixes: readonly Uint8Array[], ids: number) {
    this.#random = random;
    this.#prefixes = prefixes;
    this.#ids = ids;
  }

  command(machine: KvMachine, prefix: Uint8Array, lease: string): ExtendedCommand {
    const random = this.#random;
    // A caller's clock may be wrong.
    const nowMs = Math.max(0, machine.clockMs + random.pick([0, 0, 0, -5_000, 5_000]));
    const choice = random.below(10);
    if (choice < 2) return this.#add(nowMs);
    const active = namedRecords(machine, mapKey(prefix), ACTIVE).map(({ name }) => name);
    const activeId = active.length > 0 ? random.pick(active) : this.#id();
    if (choice === 2) return { kind: "endRun", nowMs, ...this.#runEnd(activeId) };
    if (choice > 6) return this.#change(random.chance(0.3) ? activeId : this.#storedId(machine, prefix), nowMs);
    const limits = { lockMs: random.pick([50, 30_000]), rateMax: random.pick([2, NONE, NONE]), rateWindowMs: 100 };
    const ends = active.length > 0 && random.chance(0.7) ? [this.#runEnd(activeId)] : [];
    return { kind: "pull", lease, nowMs, lock: random.pick(LOCKS), workerName: this.#bytes([0, 3]), ...limits, ends };
  }

  /** Returns the operations of a transaction that adds a tree of new jobs, for either API. */
  flow(nowMs: number): Addressed[] {
    const random = this.#random;
    const metadata = random.pick([METADATA, EMPTY_BYTES]);
    const added: Addressed[] = [];
    const add = (id: string, parent: Uint8Array, depth: number): void => {
      const prefix = random.pick(this.#prefixes);
      const children = depth === 0 ? random.pick([1, 2, 10]) : depth === 1 ? random.pick([0, 0, 0, 2]) : 0;
      const ties = { parent, waitsForChildren: children > 0, ifFailed: random.pick(FAILURE_POLICIES), isParentNew: true };
      added.push({ prefix, command: addJobCommand(id, { ...this.#template(), ...ties, metadata, nowMs }) });
      for (let at = 0; at < children; at++) add(`${id}.${at}`, encodeJobReference(prefix, mapKeyToBytes(id)), depth + 1);
    };
    add(`flow${this.#flows++}`, EMPTY_BYTES, 0);
    return added;
  }

  #add(nowMs: number): AddJobCommand {
    const random = this.#random;
    const id = random.chance(0.3) ? "" : mapKey(this.#id());
    const job = { ...this.#template(), nowMs };
    if (random.chance(0.3))
      return addJobCommand(id, { ...job, parent: this.#reference(), ifFailed: random.pick(FAILURE_POLICIES) });
    const key = { key: random.pick(KEYS), keyWindowMs: random.pick([0, 150]), keyRules: random.below(16) };
    return addJobCommand(id, random.chance(0.5) ? { ...job, ...key } : job);
  }

  #template(): Partial<ExtendedJob> {
    const random = this.#random;
    return {
      payload: this.#bytes([0, 3, 3, 3, 1_025]),
      priority: random.pick([0, 0, 0, 7]),
      delayMs: this.#delayMs(),
      isLifo: random.chance(0.2),
    };
  }

  #runEnd(id: Uint8Array): RunEnd {
    const random = this.#random;
    const others = ["retry", "backOff", "delay", "release", "waitForChildren", "unclaim"] as const;
    const ending = random.chance(0.6) ? random.pick(["complete", "complete", "fail"] as const) : random.pick(others);
    return {
      id,
      lock: random.pick(LOCKS),
      token: 0,
      ending,
      delayMs: this.#delayMs(),
      isLifo: random.chance(0.2),
      value: ending === "waitForChildren" ? random.pick([EMPTY_BYTES, this.#reference()]) : this.#bytes([0, 5, 900]),
      stack: this.#bytes([0, 40]),
      keepCount: random.pick([0, 2, NONE]),
      keepMs: random.pick([50, NONE]),
      maxRemovals: random.pick([1, 1_000]),
    };
  }

  #change(id: Uint8Array, nowMs: number): ExtendedCommand {
    const random = this.#random;
    const isLifo = random.chance(0.3);
    const lists = random.pick([ALL_LISTS, ALL_LISTS, random.below(1 << 10)]);
    const requeue = { kind: "requeue", id, lists, nowMs, isLifo, resetsAttempts: isLifo, resetsStarts: !isLifo } as const;
    return random.pick<ExtendedCommand>([
      requeue,
      requeue,
      { kind: "discard", id, lists, mode: "remove" },
      { kind: "discard", id, lists, mode: "clean" },
      { kind: "extendLock", id, lock: random.pick(LOCKS), lockMs: 100 },
      { kind: "stall", id },
      { kind: "setData", id, payload: this.#bytes([0, 3, 1_025, 3_000]) },
      { kind: "setProgress", id, value: this.#bytes([0, 9, 2_000]) },
      { kind: "setDelay", id, nowMs, delayMs: this.#delayMs() },
      { kind: "setPriority", id, priority: random.pick([0, 7]), isLifo },
      { kind: "log", id, rows: [{ text: this.#bytes([0, 9, 900]) }], maxRows: random.pick([0, 2, NONE]) },
      { kind: "releaseParent", id },
      { kind: "detachChild", id },
      { kind: "removeKey", id: random.pick([id, EMPTY_BYTES]), key: random.pick(KEYS) },
      { kind: "setLimiter", forMs: random.pick([0, 100]) },
      random.chance(0.1) ? { kind: "obliterate" } : { kind: "publish", value: this.#bytes([9]) },
    ]);
  }

  #storedId(machine: KvMachine, prefix: Uint8Array): Uint8Array {
    const jobs = namedRecords(machine, mapKey(prefix), this.#random.below(CANCELED + 1));
    return jobs.length > 0 ? this.#random.pick(jobs).name : this.#id();
  }

  #id(): Uint8Array {
    return mapKeyToBytes(`j${this.#random.below(this.#ids)}`);
  }

  #reference(): Uint8Array {
    return encodeJobReference(this.#random.pick(this.#prefixes), this.#id());
  }

  #delayMs(): number {
    return this.#random.pick([0, 0, 0, 0, 1, 100, 2_000]);
  }

  #bytes(lengths: readonly number[]): Uint8Array {
    return new Uint8Array(this.#random.pick(lengths)).fill(this.#random.below(256));
  }
}

/** Asserts that no parent waits forever: each has a pending child, and each of those exists and has not completed. */
export function checkWaitingParents(machine: KvMachine, prefix: Uint8Array): void {
  const { queues } = machine.features;
  const { store } = queues;
  for (const { name, ref } of namedRecords(machine, mapKey(prefix), BLOCKED)) {
    if (!isWaitingForChildren(store.job(ref))) continue;
    const query = { kind: "children", id: mapKey(name), state: "pending", offset: 0, limit: 100 } as const;
    const { children } = readExtended(queues, store.findQueue(prefix), query, 0) as ExtendedLookupResults["children"];
    assert.ok(children.length > 0, `${query.id} waits for a child`);
    for (const { reference } of children) {
      const child = decodeJobReference(mapKeyToBytes(reference))!;
      const childRef = store.findJob(child.prefix, child.id);
      assert.ok(childRef !== 0 && listOf(store.job(childRef)) !== COMPLETED, `${query.id} waits for a child that can end`);
    }
  }
}
