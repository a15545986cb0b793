/**
 * Runs generated requests against a library's memory store, its Redis store and ours. Every field of a response on which the
 * first two agree must have that value in ours.
 *
 * The three have separate clocks, which jump together by multiples of TICK_MS: a fake Date, the TTLs in Redis, and a test
 * cluster's virtual time. The last two also drift a little, so durations are compared in ticks.
 */
import assert from "node:assert/strict";
import type { TestContext } from "node:test";
import * as fc from "fast-check";
import type { Redis } from "ioredis";
import { failureOf } from "../support/property-failure.ts";
import type { Client } from "../../src/client/client.ts";
import type { TestCluster } from "../../src/testing/test-cluster.ts";

export const TICK_MS = 20_000;
/** Each jump is this much longer, so that a window that ends at a tick has ended on all three clocks. */
const JUMP_MARGIN_MS = 50;

export type Backend =
  | { readonly kind: "memory" }
  | { readonly kind: "redis"; readonly redis: Redis }
  | { readonly kind: "ours"; readonly client: Client };

export type Observation = Readonly<Record<string, unknown>>;

export interface Application<Request> {
  send(request: Request): Promise<Observation>;
  close?(): unknown;
}

export interface Library<Options, Request> {
  readonly options: fc.Arbitrary<Options>;
  readonly request: fc.Arbitrary<Request>;
  open(backend: Backend, options: Options): Application<Request> | Promise<Application<Request>>;
}

export interface Stores {
  readonly redis: Redis;
  readonly cluster: TestCluster;
  readonly timers: TestContext["mock"]["timers"];
}

export const SHORTEN_TTLS = `
  for _, key in ipairs(redis.call("KEYS", "*")) do
    local ttl = redis.call("PTTL", key)
    if ttl >= 0 then redis.call("PEXPIRE", key, string.format("%d", ttl - ARGV[1])) end
  end`;

/** Durations of several years are all alike, because ours end after ten. */
export function toTicks(ms: number): number {
  return ms < 0 ? ms : Math.min(Math.round(ms / TICK_MS), 1e7);
}

let scenarios = 0;

/** Returns the details of the first difference, if there is one, and how many fields were compared and skipped. */
export async function compareStores<Options, Request>(
  library: Library<Options, Request>,
  { redis, cluster, timers }: Stores,
  parameters: Pick<fc.Parameters, "seed" | "numRuns" | "endOnFailure">,
): Promise<{ readonly failure: string | undefined; readonly compared: number; readonly skipped: number }> {
  let [compared, skipped] = [0, 0];
  const step = fc.tuple(fc.oneof({ weight: 6, arbitrary: fc.constant(0) }, fc.constantFrom(1, 1, 2, 4)), library.request);
  const property = fc.property(library.options, fc.array(step, { maxLength: 60, size: "max" }), async (options, steps) => {
    await redis.flushall();
    const client = cluster.engine("n1").namespace(`${scenarios++}/`);
    const backends: readonly Backend[] = [{ kind: "memory" }, { kind: "redis", redis }, { kind: "ours", client }];
    const applications = await Promise.all(backends.map(async (backend) => library.open(backend, options)));
    try {
      for (const [ticks, request] of steps) {
        if (ticks > 0) {
          const ms = ticks * TICK_MS + JUMP_MARGIN_MS;
          timers.tick(ms);
          await redis.eval(SHORTEN_TTLS, 0, ms);
          await cluster.clock.advance(ms);
        }
        const [inMemory, inRedis, ours] = await Promise.all(applications.map((application) => application.send(request)));
        for (const [field, value] of Object.entries(inMemory!)) {
          if (value !== inRedis![field]) skipped++;
          else {
            compared++;
            assert.equal(ours![field], value, `${field} is ${String(ours![field])} instead of ${String(value)}`);
          }
        }
      }
    } finally {
      for (const application of applications) await application.close?.();
    }
  });
  const report = await failureOf(property, parameters);
  const failure = report && `${String(report.cause)}\n${report.message}`;
  return { failure, compared, skipped };
}
