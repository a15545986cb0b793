/**
 * Seeded random request sequences for differential tests. They are plain data, so a sequence can be
 * shrunk and replayed. Revisions are relative to the latest one at the time of the step, so a
 * shrunk sequence still refers to the past, present and future.
 */
import type { MessageInit, MessageName } from "../../wire/schema/messages.ts";
import type { StopSignal } from "./servers.ts";
import { bytes } from "./wire.ts";

/** A revision this far before the latest. Negative means the future. */
export class RelativeRevision {
  readonly revisions: number;

  constructor(revisions: number) {
    this.revisions = revisions;
  }
}

/** A message that may have a RelativeRevision in place of a revision. */
export type Template<T> = T extends Uint8Array
  ? T
  : T extends readonly (infer Element)[]
    ? readonly Template<Element>[]
    : T extends number
      ? number | RelativeRevision
      : T extends object
        ? { readonly [Field in keyof T]: Template<T[Field]> }
        : T;

type MessageTemplate<Name extends MessageName> = Template<MessageInit<Name>>;

/**
 * A fault or leadership change. A single server is restarted immediately after it is stopped. In a
 * cluster, only one member is stopped at a time.
 */
export type FaultStep =
  | { readonly kind: "stop"; readonly member: number; readonly signal: StopSignal }
  | { readonly kind: "start" | "moveLeader"; readonly member: number };

/** `member` is the member to query, or the next running one if it is stopped. Default: the first. */
export type Step =
  | {
      readonly kind: "call";
      readonly service: "etcdserverpb.KV" | "etcdserverpb.Lease";
      readonly method: string;
      readonly request: object;
      readonly member?: number;
    }
  | {
      readonly kind: "concurrency";
      readonly service: "v3lockpb.Lock" | "v3electionpb.Election";
      readonly method: string;
      readonly request: object;
      readonly member?: number;
    }
  | { readonly kind: "keepAlive"; readonly ID: string; readonly member?: number }
  | FaultStep
  /**
   * Creates several watches at once. `settled` is whether both servers must respond with the same
   * revision.
   */
  | {
      readonly kind: "watch";
      readonly stream: number;
      readonly settled: boolean;
      readonly creates: readonly MessageTemplate<"etcdserverpb.WatchCreateRequest">[];
    }
  | { readonly kind: "cancel"; readonly stream: number; readonly watchId: string }
  | { readonly kind: "progress"; readonly stream: number };

/** A small seeded random number generator. */
export class StepRandom {
  #state: number;

  constructor(seed: number) {
    this.#state = Math.imul(seed + 1, 2_654_435_761) >>> 0 || 1;
    for (let i = 0; i < 8; i++) this.below(2);
  }

  below(limit: number): number {
    let x = this.#state;
    x ^= x << 13;
    x ^= x >>> 17;
    x ^= x << 5;
    this.#state = x >>> 0;
    return this.#state % limit;
  }

  pick<T>(choices: readonly T[]): T {
    return choices[this.below(choices.length)]!;
  }

  chance(percent: number): boolean {
    return this.below(100) < percent;
  }

  list<T>(maxLength: number, create: () => T): T[] {
    return Array.from({ length: this.below(maxLength + 1) }, create);
  }
}

const EMPTY = new Uint8Array(0);
const ZERO = Uint8Array.of(0);
const KEYS: readonly Uint8Array[] = [
  ...["a", "b", "c", "d", "d/1", "d/2", "dé", "e", "zz", "L0/1", "E0/1"].map(bytes),
  ZERO,
  Uint8Array.of(0, 0),
  Uint8Array.of(0x61, 0),
  Uint8Array.of(0xff),
  Uint8Array.of(0xff, 0xff),
];
const RANGE_ENDS: readonly Uint8Array[] = [...KEYS, ZERO, ZERO, ZERO, bytes("d0"), bytes("z"), bytes("F")];
const VALUES: readonly Uint8Array[] = [EMPTY, bytes("x"), bytes("y"), bytes("yy"), Uint8Array.of(0xff, 0, 0x80), ZERO];
const LEASES = ["0000000000000001", "7fffffffffffffff", "fffffffffffffffb"] as const;
const NO_LEASE = "0000000000000000";
const UNKNOWN_LEASE = "00000000000000aa";
const WATCH_IDS: readonly string[] = [NO_LEASE, NO_LEASE, NO_LEASE, "0000000000000001", "0000000000000005", "fffffffffffffffe"];
export const STREAMS = 2;

class StepGenerator {
  readonly #random: StepRandom;

  constructor(seed: number) {
    this.#random = new StepRandom(seed);
  }

  #key(): Uint8Array {
    // The empty key is rejected, so use it only occasionally.
    return this.#random.chance(2) ? EMPTY : this.#random.pick(KEYS);
  }

  #rangeEnd(): Uint8Array {
    return this.#random.chance(45) ? EMPTY : this.#random.pick(RANGE_ENDS);
  }

  #lease(): string {
    return this.#random.chance(4) ? UNKNOWN_LEASE : this.#random.pick(LEASES);
  }

  #nearbyRevision(): RelativeRevision {
    return new RelativeRevision(this.#random.below(12) - 2);
  }

  #put(): MessageTemplate<"etcdserverpb.PutRequest"> {
    const ignoreValue = this.#random.chance(10);
    const ignoreLease = this.#random.chance(10);
    return {
      key: this.#key(),
      value: ignoreValue && this.#random.chance(85) ? EMPTY : this.#random.pick(VALUES),
      lease: this.#random.chance(25) && !(ignoreLease && this.#random.chance(85)) ? this.#lease() : NO_LEASE,
      prev_kv: this.#random.chance(40),
      ignore_value: ignoreValue,
      ignore_lease: ignoreLease,
    };
  }

  #range(): MessageTemplate<"etcdserverpb.RangeRequest"> {
    const isFiltered = this.#random.chance(25);
    const revisionFilter = (): number | RelativeRevision =>
      isFiltered && this.#random.chance(40) ? (this.#random.chance(5) ? -1 : this.#nearbyRevision()) : 0;
    return {
      key: this.#key(),
      range_end: this.#rangeEnd(),
      limit: this.#random.chance(45) ? this.#random.below(6) - 1 : 0,
      revision: this.#random.chance(65) ? 0 : this.#random.chance(8) ? -1 : this.#nearbyRevision(),
      sort_order: this.#random.chance(40) ? 0 : this.#random.below(3),
      sort_target: this.#random.chance(40) ? 0 : this.#random.below(5),
      serializable: this.#random.chance(30),
      keys_only: this.#random.chance(20),
      count_only: this.#random.chance(12),
      min_mod_revision: revisionFilter(),
      max_mod_revision: revisionFilter(),
      min_create_revision: revisionFilter(),
      max_create_revision: revisionFilter(),
    };
  }

  #deletion(): MessageTemplate<"etcdserverpb.DeleteRangeRequest"> {
    // Rarely delete all keys, because the rest of the sequence would find no data.
    const end = this.#random.chance(65) ? EMPTY : this.#rangeEnd();
    return {
      key: this.#key(),
      range_end: end === ZERO && this.#random.chance(70) ? bytes("d0") : end,
      prev_kv: this.#random.chance(50),
    };
  }

  #txn(depth: number): MessageTemplate<"etcdserverpb.TxnRequest"> {
    return {
      compare: this.#random.list(2, () => this.#compare()),
      success: this.#random.list(4, () => this.#op(depth)),
      failure: this.#random.list(3, () => this.#op(depth)),
    };
  }

  #compare(): MessageTemplate<"etcdserverpb.Compare"> {
    const target = this.#random.below(5);
    const unions: readonly MessageTemplate<"etcdserverpb.Compare">[] = [
      { version: this.#random.below(4) },
      { create_revision: this.#random.chance(30) ? 0 : this.#nearbyRevision() },
      { mod_revision: this.#random.chance(30) ? 0 : this.#nearbyRevision() },
      { value: this.#random.pick(VALUES) },
      { lease: this.#random.chance(30) ? NO_LEASE : this.#lease() },
    ];
    return {
      // Occasionally use unknown enum values.
      result: this.#random.chance(2) ? 7 : this.#random.below(4),
      target: this.#random.chance(1) ? 9 : target,
      key: this.#key(),
      range_end: this.#random.chance(75) ? EMPTY : this.#rangeEnd(),
      ...(this.#random.chance(90) ? unions[target] : this.#random.chance(50) ? this.#random.pick(unions) : {}),
    };
  }

  #op(depth: number): MessageTemplate<"etcdserverpb.RequestOp"> {
    const roll = this.#random.below(100);
    if (roll < 40) return { request_put: this.#put() };
    if (roll < 65) return { request_range: this.#range() };
    if (roll < 80) return { request_delete_range: this.#deletion() };
    if (roll < 97 && depth < 3) return { request_txn: this.#txn(depth + 1) };
    return this.#random.chance(10) ? {} : { request_range: this.#range() };
  }

  /** Returns a transaction with about the maximum number of operations, or one too many. */
  #largeTxn(): MessageTemplate<"etcdserverpb.TxnRequest"> {
    const gets = (count: number): MessageTemplate<"etcdserverpb.RequestOp">[] =>
      Array.from({ length: count }, () => ({ request_range: { key: KEYS[0]! } }));
    switch (this.#random.below(4)) {
      case 0:
        return { success: gets(127 + this.#random.below(3)) };
      case 1:
        return { failure: gets(127 + this.#random.below(3)), success: gets(1) };
      case 2:
        return {
          compare: Array.from({ length: 127 + this.#random.below(3) }, () => ({
            key: KEYS[0]!,
            result: 2,
            target: 0,
            version: 1_000,
          })),
        };
      default:
        return { success: [...gets(63), { request_txn: { success: gets(63 + this.#random.below(3)) } }] };
    }
  }

  #watchCreate(settled: boolean): MessageTemplate<"etcdserverpb.WatchCreateRequest"> {
    const key = this.#random.chance(5) ? EMPTY : this.#random.chance(30) ? ZERO : this.#random.pick(KEYS);
    return {
      key,
      range_end: this.#random.chance(35) ? EMPTY : this.#random.chance(40) ? ZERO : this.#random.pick(RANGE_ENDS),
      start_revision: settled && this.#random.chance(35) ? 0 : this.#random.chance(10) ? 1 : this.#nearbyRevision(),
      prev_kv: this.#random.chance(50),
      progress_notify: this.#random.chance(20),
      filters: this.#random.chance(25) ? this.#random.list(2, () => this.#random.below(2)) : [],
      watch_id: this.#random.pick(WATCH_IDS),
      fragment: this.#random.chance(30),
    };
  }

  #concurrency(): Step {
    // Each lease has its own name, so no call waits for another holder.
    const index = this.#random.below(LEASES.length);
    const lease = this.#random.chance(5) ? UNKNOWN_LEASE : LEASES[index]!;
    const suffix = BigInt.asIntN(64, BigInt(`0x${LEASES[index]!}`)).toString(16);
    if (this.#random.chance(40)) {
      const service = "v3lockpb.Lock";
      const name = `L${index}`;
      if (this.#random.chance(50)) return { kind: "concurrency", service, method: "Lock", request: { name: bytes(name), lease } };
      return { kind: "concurrency", service, method: "Unlock", request: { key: bytes(`${name}/${suffix}`) } };
    }
    const service = "v3electionpb.Election";
    const name = bytes(`E${index}`);
    const leader = { name, key: bytes(`E${index}/${suffix}`), rev: this.#nearbyRevision(), lease };
    switch (this.#random.below(5)) {
      case 0:
      case 1:
        return { kind: "concurrency", service, method: "Campaign", request: { name, lease, value: this.#random.pick(VALUES) } };
      case 2:
        return { kind: "concurrency", service, method: "Leader", request: { name } };
      case 3: {
        const request = { ...(this.#random.chance(90) ? { leader } : {}), value: this.#random.pick(VALUES) };
        return { kind: "concurrency", service, method: "Proclaim", request };
      }
      default:
        return { kind: "concurrency", service, method: "Resign", request: this.#random.chance(90) ? { leader } : {} };
    }
  }

  step(): Step {
    const kv = (method: string, request: object): Step => ({ kind: "call", service: "etcdserverpb.KV", method, request });
    const lease = (method: string, request: object): Step => ({ kind: "call", service: "etcdserverpb.Lease", method, request });
    const roll = this.#random.below(1_000);
    const stream = this.#random.below(STREAMS);
    if (roll < 260) return kv("Put", this.#put());
    if (roll < 480) return kv("Range", this.#range());
    if (roll < 560) return kv("DeleteRange", this.#deletion());
    if (roll < 720) return kv("Txn", this.#txn(0));
    if (roll < 725) return kv("Txn", this.#largeTxn());
    if (roll < 740)
      return kv("Compact", {
        revision: this.#random.chance(10) ? this.#random.below(3) : this.#nearbyRevision(),
        physical: this.#random.chance(30),
      });
    if (roll < 790) {
      // A lease would expire at a different moment on each server, so TTLs are either long or
      // rejected.
      return lease("LeaseGrant", {
        ID: this.#random.pick(LEASES),
        TTL: this.#random.pick([600, 601, 9_000_000_000, 9_000_000_001]),
      });
    }
    if (roll < 805) return lease("LeaseRevoke", { ID: this.#lease() });
    if (roll < 830)
      return lease("LeaseTimeToLive", { ID: this.#random.chance(5) ? NO_LEASE : this.#lease(), keys: this.#random.chance(60) });
    if (roll < 840) return lease("LeaseLeases", {});
    if (roll < 865) return { kind: "keepAlive", ID: this.#lease() };
    if (roll < 905) return this.#concurrency();
    if (roll < 965) {
      const settled = this.#random.chance(60);
      const creates = Array.from({ length: this.#random.chance(70) ? 1 : 1 + this.#random.below(4) }, () =>
        this.#watchCreate(settled),
      );
      return { kind: "watch", stream, settled, creates };
    }
    if (roll < 990)
      return {
        kind: "cancel",
        stream,
        watchId: this.#random.chance(70) ? `000000000000000${this.#random.below(8)}` : this.#random.pick(WATCH_IDS),
      };
    return { kind: "progress", stream };
  }
}

/** Returns the sequence for a seed. */
export function generateSteps(seed: number, count: number): Step[] {
  const generator = new StepGenerator(seed);
  return Array.from({ length: count }, () => generator.step());
}

/**
 * Returns the same sequence for a cluster. Members are queried at random, and occasionally stopped,
 * started or made leader. With a single member, that one is stopped.
 */
export function generateStepsWithFaults(seed: number, count: number, members: number): Step[] {
  const random = new StepRandom(seed ^ 0x5eed);
  return generateSteps(seed, count).flatMap((step): Step[] => {
    const routed =
      step.kind === "call" || step.kind === "concurrency" || step.kind === "keepAlive"
        ? { ...step, member: random.below(members) }
        : step;
    return random.chance(FAULT_PERCENT) ? [generateFault(random, members), routed] : [routed];
  });
}

const FAULT_PERCENT = 5;

function generateFault(random: StepRandom, members: number): FaultStep {
  const member = random.below(members);
  const roll = members === 1 ? 0 : random.below(100);
  if (roll < 40) return { kind: "stop", member, signal: random.pick(["SIGTERM", "SIGKILL"]) };
  return roll < 75 ? { kind: "start", member } : { kind: "moveLeader", member };
}

/** Resolves a step's relative revisions to numbers. */
export function resolve(template: unknown, revision: number): unknown {
  if (template instanceof RelativeRevision) return revision - template.revisions;
  if (template instanceof Uint8Array || typeof template !== "object" || template === null) return template;
  if (Array.isArray(template)) return template.map((element) => resolve(element, revision));
  return Object.fromEntries(Object.entries(template).map(([name, value]) => [name, resolve(value, revision)]));
}

/** Formats a step as one line. */
export function formatStep(step: unknown): string {
  return JSON.stringify(step, (_, value: unknown) => {
    if (value instanceof RelativeRevision)
      return value.revisions === 0 ? "now" : value.revisions > 0 ? `now-${value.revisions}` : `now+${-value.revisions}`;
    if (Array.isArray(value) && value.length > 60)
      return `${value.length} times ${formatStep(value[0])}, then ${formatStep(value.at(-1))}`;
    if (!(value instanceof Uint8Array)) return value === NO_LEASE || value === false || value === 0 ? undefined : value;
    return value.length === 0 ? undefined : Buffer.from(value).toString("latin1");
  });
}
