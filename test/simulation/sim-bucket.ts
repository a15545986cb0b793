/** A bucket in memory with faults: slow and stalled requests, outages, lost responses, and a full quota. */
import type { Bucket } from "../../src/backup/buckets/bucket.ts";
import { EngineError } from "../../src/errors.ts";
import { WALL_EPOCH_MS } from "../../src/testing/simulated/sim-process.ts";
import type { SimRandom } from "../../src/testing/simulated/sim-random.ts";
import { dateOf } from "../../src/host/time/clock.ts";
import type { FaultyProcess } from "../../src/testing/test/faulty-process.ts";

export class SimBucket {
  readonly objects: Map<string, Uint8Array> = new Map();
  /** The operations that were requested, in order. */
  readonly requests: string[] = [];
  /** The probability that a request fails before it takes effect, and also that it fails after. */
  failureRate = 0;
  maxLatencyMs = 20;
  /** Added to the latency of each response. */
  extraLatencyMs = 0;
  /** Replaces that for some processes. */
  readonly extraLatencyOf: Map<FaultyProcess, number> = new Map();
  /** Returns a further delay for the response to one request. */
  delayOf: ((operation: string, name: string) => number) | undefined;
  /** Set for a store that can fail over, as PostgreSQL can. */
  epoch: string | undefined;
  /** The probability that a write fails, and takes effect within the range of `lateMs` afterward. */
  lateRate = 0;
  lateMs: readonly [number, number] = [0, 20_000];
  /** Fails every request. */
  isDown = false;
  isFull = false;
  /** Larger objects are not stored, as in a bucket that is almost full. */
  maxObjectBytes: number = Number.POSITIVE_INFINITY;
  /** Objects with these names are not stored. */
  rejectedNames: RegExp | undefined;
  deniesDeletes = false;
  /** Processes whose requests all fail. */
  readonly cutOff: Set<FaultyProcess> = new Set();
  /** Selects the requests that never get a response, and says whether they take effect. */
  stall: ((operation: string, process: FaultyProcess) => "before" | "after" | undefined) | undefined;
  /** Selects the writes and deletions that are sent only once release() is called. */
  holds: ((operation: "create" | "delete", name: string, bytes?: Uint8Array) => boolean) | undefined;
  readonly held: (() => void)[] = [];
  /** When a stalled request times out. By default it never does. */
  stallTimeoutMs: number | undefined;
  /** Objects get their timestamps from the host that stores them, as on some shared file systems. */
  usesHostClocks = false;
  /** How far the bucket's own clock is ahead. */
  clockOffsetMs = 0;
  readonly #random: SimRandom;
  readonly #storedAt = new WeakMap<Uint8Array, Date>();
  /**
   * A second region, with its own copy of the objects, and the objects that either has stored since they last
   * agreed, oldest first.
   */
  #region:
    | {
        includes(process: FaultyProcess): boolean;
        readonly objects: Map<string, Uint8Array>;
        readonly stored: [string, Uint8Array][];
      }
    | undefined;

  constructor(random: SimRandom) {
    this.#random = random;
  }

  /** Promotes a standby that lacks these objects. */
  failOver(lostNames: readonly string[]): void {
    this.epoch = `after ${this.epoch}`;
    for (const name of lostNames) this.objects.delete(name);
  }

  release(): void {
    this.holds = undefined;
    for (const send of this.held.splice(0)) send();
  }

  #unlessHeld<T>(isHeld: boolean | undefined, send: () => Promise<T>): Promise<T> {
    return isHeld === true ? new Promise((resolve) => this.held.push(() => resolve(send()))) : send();
  }

  /**
   * From now on, the selected processes are in a region that checks conditions by itself, and exchanges nothing with the other.
   */
  diverge(includes: (process: FaultyProcess) => boolean): void {
    this.#region = { includes, objects: new Map(this.objects), stored: [] };
  }

  /** Ends that. Of two objects with one name, the `"last"` or the `"first"` to be stored remains. */
  converge(keeps: "last" | "first" = "last"): void {
    const { objects, stored } = this.#region!;
    const kept = stored.filter(([name, bytes]) => objects.get(name) === bytes || this.objects.get(name) === bytes);
    for (const [name, bytes] of keeps === "last" ? kept : kept.toReversed()) this.objects.set(name, bytes);
    this.#region = undefined;
  }

  /**
   * Returns a process's client, whose requests take effect even if it dies meanwhile. Without one, there are no faults or delays.
   */
  open(process?: FaultyProcess): Bucket {
    const objects = (): Map<string, Uint8Array> =>
      process !== undefined && this.#region?.includes(process) === true ? this.#region.objects : this.objects;
    const send = <T>(operation: string, name: string, apply: () => T, isAccepted = true): Promise<T> => {
      if (process === undefined) return Promise.resolve(apply());
      this.requests.push(operation);
      const { scheduler } = process.machine;
      const stall = this.stall?.(operation, process);
      return new Promise((resolve, reject) => {
        if (stall !== undefined && this.stallTimeoutMs !== undefined) {
          const error = new EngineError("UNAVAILABLE", `${operation} timed out`, { reason: "noEndpoint" });
          scheduler.after(this.stallTimeoutMs, () => process.deliver(() => reject(error), "timer"));
        }
        if (stall === "before") return;
        scheduler.after(this.#random.between(1, this.maxLatencyMs), () => {
          const isLate = operation === "create" && this.lateRate > 0 && this.#random.chance(this.lateRate);
          if (isLate) scheduler.after(this.#random.between(...this.lateMs), () => void apply());
          const isApplied =
            !isLate &&
            !this.isDown &&
            !this.cutOff.has(process) &&
            !this.#random.chance(this.failureRate) &&
            !(this.isFull && operation === "create") &&
            !(this.deniesDeletes && operation === "delete") &&
            isAccepted;
          const result = isApplied ? apply() : undefined;
          if (stall === "after") return;
          const isLost = !isApplied || this.#random.chance(this.failureRate);
          const extraMs = (this.extraLatencyOf.get(process) ?? this.extraLatencyMs) + (this.delayOf?.(operation, name) ?? 0);
          scheduler.after(extraMs + this.#random.between(1, this.maxLatencyMs), () =>
            process.deliver(
              () =>
                isLost
                  ? reject(new EngineError("UNAVAILABLE", `${operation} failed`, { reason: "noEndpoint" }))
                  : resolve(result as T),
              "timer",
            ),
          );
        });
      });
    };
    const store = (name: string, bytes: Uint8Array): boolean => {
      if (objects().has(name)) return false;
      objects().set(name, bytes);
      this.#region?.stored.push([name, bytes]);
      if (process === undefined) return true;
      const nowMs = this.usesHostClocks
        ? process.machine.wallNow()
        : WALL_EPOCH_MS + process.machine.scheduler.now + this.clockOffsetMs;
      // S3 reports whole seconds.
      this.#storedAt.set(bytes, dateOf(nowMs - (nowMs % 1_000)));
      return true;
    };
    return {
      url: "s3://simulated",
      create: (name, bytes) =>
        this.#unlessHeld(this.holds?.("create", name, bytes), () =>
          send(
            "create",
            name,
            () => store(name, bytes),
            bytes.length <= this.maxObjectBytes && this.rejectedNames?.test(name) !== true,
          ),
        ),
      get: (name, epoch = this.epoch) => send("get", name, () => objects().get(name), epoch === this.epoch),
      readEpoch: this.epoch === undefined ? undefined : () => send("readEpoch", "", () => this.epoch!),
      has: (name) => send("has", name, () => objects().has(name)),
      list: async (prefix, visit) => {
        const listed = await send("list", prefix, () =>
          this.#random.shuffle(
            [...objects()].flatMap(([name, object]) =>
              name.startsWith(prefix) ? [{ name, bytes: object.length, storedAt: this.#storedAt.get(object) }] : [],
            ),
          ),
        );
        for (const object of listed) visit(object);
      },
      delete: (name) =>
        this.#unlessHeld(this.holds?.("delete", name), () => send("delete", name, () => void objects().delete(name))),
      close: () => {},
      ...(this.usesHostClocks ? { clockId: () => `${process?.machine.name} ${process?.machine.wallOffsetMs}` } : {}),
    };
  }
}
