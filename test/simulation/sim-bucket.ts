/** A bucket in memory with faults: slow requests, outages, lost responses, and a full quota. */
import type { Bucket } from "../../src/backup/buckets/bucket.ts";
import { EngineError } from "../../src/errors.ts";
import type { SimProcess } from "../../src/testing/simulated/sim-process.ts";
import type { SimRandom } from "../../src/testing/simulated/sim-random.ts";

export class SimBucket {
  readonly objects: Map<string, Uint8Array> = new Map();
  /** The operations that were requested, in order. */
  readonly requests: string[] = [];
  /** The probability that a request fails before it takes effect, and also that it fails after. */
  failureRate = 0;
  maxLatencyMs = 20;
  /** The probability that a write fails, and takes effect within the range of `lateMs` afterward. */
  lateRate = 0;
  lateMs: readonly [number, number] = [0, 20_000];
  /** Fails every request. */
  isDown = false;
  isFull = false;
  /** Larger objects are not stored, as in a bucket that is almost full. */
  maxObjectBytes: number = Number.POSITIVE_INFINITY;
  /** Processes whose requests all fail. */
  readonly cutOff: Set<SimProcess> = new Set();
  readonly #random: SimRandom;

  constructor(random: SimRandom) {
    this.#random = random;
  }

  /** Returns a process's client, whose requests take effect even if it dies meanwhile. Without one, there are no faults or delays. */
  open(process?: SimProcess): Bucket {
    const { objects } = this;
    const send = <T>(operation: string, apply: () => T, bytes = 0): Promise<T> => {
      if (process === undefined) return Promise.resolve(apply());
      this.requests.push(operation);
      const { scheduler } = process.machine;
      return new Promise((resolve, reject) => {
        scheduler.after(this.#random.between(1, this.maxLatencyMs), () => {
          const isLate = operation === "create" && this.lateRate > 0 && this.#random.chance(this.lateRate);
          if (isLate) scheduler.after(this.#random.between(...this.lateMs), () => void apply());
          const isApplied =
            !isLate &&
            !this.isDown &&
            !this.cutOff.has(process) &&
            !this.#random.chance(this.failureRate) &&
            !(this.isFull && operation === "create") &&
            bytes <= this.maxObjectBytes;
          const result = isApplied ? apply() : undefined;
          const isLost = !isApplied || this.#random.chance(this.failureRate);
          scheduler.after(this.#random.between(1, this.maxLatencyMs), () =>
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
    return {
      url: "s3://simulated",
      create: (name, bytes) => send("create", () => !objects.has(name) && objects.set(name, bytes).has(name), bytes.length),
      get: (name) => send("get", () => objects.get(name)),
      has: (name) => send("has", () => objects.has(name)),
      list: async (prefix, visit) => {
        const listed = await send("list", () =>
          this.#random.shuffle(
            [...objects].flatMap(([name, { length }]) => (name.startsWith(prefix) ? [{ name, bytes: length }] : [])),
          ),
        );
        for (const object of listed) visit(object);
      },
      delete: (name) => send("delete", () => void objects.delete(name)),
      close: () => {},
    };
  }
}
