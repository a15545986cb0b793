import assert from "node:assert/strict";
import { test } from "node:test";
import * as fc from "fast-check";
import { failureOf } from "../../../../test/support/property-failure.ts";
import type { KvMachine } from "../../../core/kv/machine/machine.ts";
import { apply, newMachine, restore, serialize } from "../../../core/kv/test/apply-helpers.ts";
import { LimiterModel } from "../test/limiter-model.ts";
import { bytesOf } from "../../../core/kv/test/model.ts";
import { WINDOW_TIMERS } from "../../../core/kv/unversioned/record-format.ts";
import type { LimiterCommand } from "../commands/limiter-command.ts";
import { isLimiterLookup } from "./limiter-lookups.ts";
import { packLimiterResult, readLimiterResultAt, type LimiterResult } from "../commands/limiter-result.ts";
import { MAINTENANCE_WRITES_MAX } from "../../../core/kv/machine/entry-applier.ts";
import { EXPIRY_SLACK_MS, EXPIRY_STEP_ENTRIES } from "../../../core/kv/unversioned/expiring-entries.ts";
import { LIMITER_COMMAND_SET } from "../commands/limiter-codecs.generated.ts";
import { propertyRuns } from "../../../../test/support/depth.ts";

type Step = { readonly owner: string; readonly command: LimiterCommand; readonly afterMs: number } | "restore";

const SMALL_LIMITER = "l/small/";

const small = (min: number, max: number): fc.Arbitrary<number> => fc.integer({ min, max });
const key = fc.constantFrom("", "a", "b").map(bytesOf);
const kind = <Kind extends LimiterCommand["kind"]>(name: Kind): fc.Arbitrary<Kind> => fc.constant(name);
const maxKeys = fc.constant(100);
const duration = fc.constantFrom(1, 10, 700, 5_000);
const hit = { key, maxKeys, cost: small(1, 3), max: small(1, 4), windowMs: duration };

const command: fc.Arbitrary<LimiterCommand> = fc.oneof(
  { weight: 4, arbitrary: fc.record({ kind: kind("consume"), ...hit }) },
  {
    weight: 4,
    arbitrary: fc.record({ kind: kind("take"), ...hit, maxBurst: small(1, 5), maxWaitMs: fc.constantFrom(0, 3_000) }),
  },
  {
    weight: 4,
    arbitrary: fc.record({
      kind: kind("count"),
      ...hit,
      cost: small(-1, 3),
      penalty: fc.constantFrom("none", "block", "extend", "backoff"),
      blockMs: duration,
      restartsIfUnused: fc.boolean(),
      // The stores' tests cover batches, whose IDs the model cannot predict.
      batchId: fc.constant(0),
      batchCost: fc.constant(0),
      batchHoldMs: fc.constant(0),
    }),
  },
  fc.record({ kind: kind("set"), key, maxKeys, used: small(0, 5), windowMs: duration }),
  fc.record({ kind: kind("get"), key, maxKeys }),
  fc.record({ kind: kind("takeShare"), key }),
  fc.record({ kind: kind("refund"), key, amount: small(0, 2) }),
  fc.record({ kind: fc.constantFrom("reset", "resetAll"), key }) as fc.Arbitrary<LimiterCommand>,
);

const steps: fc.Arbitrary<Step[]> = fc.array(
  fc.oneof(
    {
      weight: 15,
      arbitrary: fc.record({
        owner: fc.constantFrom("l/", SMALL_LIMITER),
        command,
        afterMs: fc.constantFrom(0, 0, 0, 1, 9, 350, 2_500),
      }),
    },
    fc.constant("restore" as const),
  ),
  { maxLength: 60, size: "max" },
);

function run(machine: KvMachine, owner: string, packed: Uint8Array, clockMs: number): LimiterResult | undefined {
  const results = apply(machine, (batch) => batch.packedRecord(LIMITER_COMMAND_SET, bytesOf(owner), packed), clockMs, 2);
  assert.ok(results.next());
  return results.decodeBody(readLimiterResultAt);
}

/** One replica is restored from its snapshots, and the other never is. */
function agreesWithModel(sequence: readonly Step[], mutate: (machine: KvMachine) => void = () => {}): void {
  const model = new LimiterModel();
  const twin = newMachine();
  let machine = newMachine();
  for (const each of [machine, twin]) mutate(each);
  let nowMs = 0;
  for (const step of sequence) {
    if (step === "restore") {
      machine = restore(serialize(machine), machine.appliedIndex)!;
      mutate(machine);
      continue;
    }
    const { owner } = step;
    const command = owner === SMALL_LIMITER && "maxKeys" in step.command ? { ...step.command, maxKeys: 2 } : step.command;
    nowMs += step.afterMs;
    const isPreviewable = command.kind === "consume" || command.kind === "take";
    const preview = isPreviewable ? machine.features.limiters.preview(bytesOf(owner), command, nowMs, undefined) : undefined;
    const result = run(machine, owner, LIMITER_COMMAND_SET.pack(command), nowMs)!;
    const { windowId, ...visible } = result;
    assert.deepEqual(visible, model.run(owner, command, nowMs));
    assert.deepEqual(run(twin, owner, LIMITER_COMMAND_SET.pack(command), nowMs), result);
    if (preview !== undefined && preview.outcome !== "done") assert.deepEqual(preview, result);
    else if (preview !== undefined) assert.notEqual(result.outcome, "denied");
    assert.equal(windowId === 0, result.resetAfterMs === 0);
    machine.maintain(3);
  }
  assert.deepEqual(serialize(machine), serialize(twin));
  apply(machine, () => {}, Math.max(nowMs, model.lastDeadline) + 2 * EXPIRY_SLACK_MS);
  assert.deepEqual([machine.unversioned.bytes, machine.revision], [0, 1], "everything expires, and no revision is created");
}

/**
 * @guarantee rate-limits
 *
 * A rate limiter never allows more than its limit.
 *
 * - Within one window, a key can consume at most `max` across all replicas. A window lasts at least `windowMs`
 *   as measured by the cluster's clock, regardless of the replicas' wall clocks, and then expires automatically.
 * - A request takes one round trip. Once a client has seen that a key is exhausted, it denies requests for that
 *   key without writing to the log.
 * - With a `tolerance`, a key can consume at most that fraction more per window, under any partition or crash,
 *   and is never denied early. A limit that is too small to share stays exact. Unless a replica is cut off,
 *   `remaining` lags by about two seconds at most.
 * - In any span of time, a token bucket gives a key at most `maxBurst` tokens plus those that the span adds.
 *   Waiting callers get their turns in commit order.
 * - Requests create no revision. A flood of distinct keys of any length fills only its own limiter, leaves space
 *   for other limiters and for locks, and causes neither errors nor a log entry per request.
 * - Where the memory and Redis stores of a library agree, one client of our store for that library agrees with
 *   them.
 *
 * Exceptions:
 *
 * - A request that fails with `mayHaveApplied` may have consumed its cost, and an aborted `wait` leaves its turn
 *   unused.
 * - After `set()` or `reset()`, other clients may still use up their shares of the old window's tolerance.
 * - Concurrent requests that all find the last tokens free are all logged, although only some are allowed.
 * - A restore counts the time since the backup by the wall clock.
 * - After n flooded limiters of one user, or of the application, the next gets a shrinking part of their space:
 *   half as much each time, and about 1/n² once it is scarce. Another user's are not affected beyond the three
 *   quarters that one user may take, unless both names have the same 16-bit hash. The routes of one NestJS
 *   throttler share a limiter.
 * - An Express store whose `limit` is a function is approximate above 1,000 hits per key and window.
 * - Our stores follow the memory stores in two cases: a throttler's key starts afresh when its block ends, and a
 *   permanent key of rate-limiter-flexible stays permanent. After Redis has done otherwise, ours need not match
 *   where the two agree by chance.
 */
test("limiters agree with a model, through snapshots, and leave nothing behind", async () => {
  await fc.assert(
    fc.property(steps, (sequence) => agreesWithModel(sequence)),
    propertyRuns(50),
  );
});

const MUTANTS: Readonly<Record<string, (machine: KvMachine) => void>> = {
  "counts a key until its record is removed": ({ features: { limiters } }) => {
    const liveCounter = limiters.liveCounter.bind(limiters);
    limiters.liveCounter = (ref) => liveCounter(ref, 0);
  },
  "does not bring its timer forward": ({ features }) => {
    const { counters } = features.limiters;
    const schedule = counters.schedule.bind(counters);
    counters.schedule = (owner, deadline) => counters.listOf(owner) || schedule(owner, deadline + 1e9);
  },
};

for (const [name, mutate] of Object.entries(MUTANTS)) {
  test(`the model rejects a limiter that ${name}`, async () => {
    const failure = await failureOf(
      fc.property(steps, (sequence) => agreesWithModel(sequence, mutate)),
      { seed: 1, endOnFailure: true },
    );
    assert.ok(failure?.cause instanceof assert.AssertionError);
  });
}

test("an entry removes a bounded number of expired counters, and an idle limiter is due about once a second", () => {
  const machine = newMachine();
  const consume = (at: number): Uint8Array =>
    LIMITER_COMMAND_SET.pack({ kind: "consume", key: bytesOf(String(at)), maxKeys: 1e6, cost: 1, max: 1, windowMs: 1 + at });
  apply(machine, (batch) => {
    for (let at = 0; at < 5_000; at++) batch.packedRecord(LIMITER_COMMAND_SET, bytesOf("l/"), consume(at));
  });
  const keys = (): number => machine.unversioned.countOf(machine.features.limiters.counters.listOf(bytesOf("l/")));
  assert.equal(machine.nextMaintenanceAt(), 1 + EXPIRY_SLACK_MS);
  apply(machine, () => {}, 10_000);
  assert.ok(keys() < 5_000 && keys() >= 5_000 - MAINTENANCE_WRITES_MAX - EXPIRY_STEP_ENTRIES, String(keys()));
  for (let entries = 0; machine.nextMaintenanceAt() <= 10_000; entries++) {
    assert.ok(entries < 5);
    apply(machine, () => {});
  }
  assert.equal(machine.unversioned.bytes, 0);
});

const SPECIAL_NUMBERS = [0, -0, -1, 0.5, 1, 3e11, 2 ** 53 - 1, -(2 ** 53) + 1, 2 ** 53, Infinity, Number.NaN];
const damages = fc.array(
  fc.tuple(
    fc.nat(),
    fc.oneof(
      small(0, 255),
      fc.constantFrom(...SPECIAL_NUMBERS).map((value) => [value]),
    ),
  ),
  { maxLength: 3 },
);

/** Overwrites bytes, and numbers at multiples of eight bytes from the end, where most of a command's are. */
function damaged(bytes: Uint8Array, changes: readonly (readonly [number, number | number[]])[], end = bytes.length): Uint8Array {
  const copy = bytes.slice();
  for (const [at, value] of changes) {
    if (typeof value === "number") copy[at % copy.length] = value;
    else if (end >= 8) new DataView(copy.buffer).setFloat64(end - 8 * (1 + (at % Math.floor(end / 8))), value[0]!, true);
  }
  return copy;
}

test("a damaged command is rejected or applied, and the state stays restorable", async () => {
  const property = fc.property(fc.array(fc.tuple(command, damages, small(0, 1)), { maxLength: 30, size: "max" }), (commands) => {
    const machine = newMachine();
    for (const [at, [original, changes, cut]] of commands.entries()) {
      const whole = damaged(LIMITER_COMMAND_SET.pack(original), changes);
      const bytes = at % 5 === 0 ? whole.subarray(0, whole.length - cut) : whole;
      const decoded = LIMITER_COMMAND_SET.read(bytes);
      if (decoded !== undefined) assert.deepEqual(LIMITER_COMMAND_SET.pack(decoded), bytes);
      assert.equal(run(machine, "l/", bytes, at * 3) === undefined, decoded === undefined);
    }
    assert.ok(restore(serialize(machine), machine.appliedIndex));
  });
  await fc.assert(property, propertyRuns(100));
});

test("a snapshot with a damaged record is rejected, or restores a limiter that still works", async () => {
  const property = fc.property(
    fc.array(command, { minLength: 1 }),
    fc.nat(),
    damages,
    fc.array(command),
    (before, nth, changes, after) => {
      const machine = newMachine();
      for (const each of before) run(machine, "l/", LIMITER_COMMAND_SET.pack(each), 5);
      const { unversioned } = machine;
      const ref =
        nth % 3 === 0
          ? unversioned.seek(WINDOW_TIMERS)
          : unversioned.seek(machine.features.limiters.counters.listOf(bytesOf("l/")));
      if (ref === 0) return;
      const stream = serialize(machine);
      const value = unversioned.value(ref);
      stream.set(damaged(value, changes), Buffer.from(stream).indexOf(value));
      const restored = restore(stream, machine.appliedIndex);
      if (restored === undefined) return assert.ok(changes.length > 0);
      for (const [at, each] of after.entries()) assert.ok(run(restored, "l/", LIMITER_COMMAND_SET.pack(each), 5 + at * 900));
    },
  );
  await fc.assert(property, propertyRuns(150));
});

test("no query and no result makes its decoder throw", async () => {
  const field = fc.oneof(fc.jsonValue(), fc.string({ unit: "binary" }));
  const query = fc.record({ kind: fc.constantFrom("preview", "counters", "counts"), command: field, after: field });
  await fc.assert(fc.property(query, (parsed) => typeof isLimiterLookup(parsed) === "boolean"));
  const packed = packLimiterResult({ outcome: "done", windowId: 1, used: 2, resetAfterMs: 3, waitMs: 4 }).written().slice();
  await fc.assert(
    fc.property(damages, small(0, packed.length), (changes, length) => {
      const result = readLimiterResultAt(new DataView(damaged(packed, changes).buffer), 0, length);
      return result === undefined || (length === packed.length && Number.isFinite(result.used));
    }),
  );
});
