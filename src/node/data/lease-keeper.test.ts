import assert from "node:assert/strict";
import { test } from "node:test";
import { BATCH_PREFIX_BYTES } from "../../core/batch.ts";
import { CommandReader } from "../../core/kv/commands/command.ts";
import { LEASE_ID_BYTES, leaseIdAt } from "../../core/kv/commands/lease-commands.ts";
import { ResultWriter } from "../../core/kv/results/result.ts";
import { EngineError } from "../../errors.ts";
import { ManualClock } from "../../transport/test/manual-clock.ts";
import { AppPulse } from "./application-pulse.ts";
import type { FromNode } from "../context/boundary.ts";
import { HeldSlot, heldMarginMs, momentOf } from "./lease-deadline.ts";
import { Keeper } from "./lease-keeper.ts";
import type { OwnWrite } from "../context/internal-write.ts";

const idOf = (number: number): string => number.toString(16).padStart(16, "0");

/** A clock whose machine can be suspended, during which only the wall clock advances. */
class SleepingClock extends ManualClock {
  sleptMs = 0;

  override wallNow(): number {
    return super.wallNow() + this.sleptMs;
  }
}

/** A clock whose system tracks time spent suspended, as Linux does. Its wall clock can also be set. */
class KnowingClock extends SleepingClock {
  setMs = 0;

  override wallNow(): number {
    return super.wallNow() + this.setMs;
  }

  elapsedNow(): number {
    return this.now() + this.sleptMs;
  }
}

class Bench {
  readonly clock: SleepingClock;
  readonly writes: OwnWrite[] = [];
  readonly posted: FromNode[] = [];
  readonly pulse = new AppPulse();
  readonly keeper: Keeper;

  constructor(clock = new SleepingClock()) {
    this.clock = clock;
    this.keeper = new Keeper({
      clock,
      write: (write) => this.writes.push(write),
      post: (message) => this.posted.push(message),
    });
  }

  keep(keep: number, ttlMs = 900, appLagMsMax = 30_000): HeldSlot {
    const slot = new HeldSlot();
    const sent = momentOf(this.clock);
    slot.raise(sent, ttlMs);
    this.pulse.stamp(sent.now);
    this.keeper.keep({
      kind: "keep",
      call: keep,
      lease: idOf(keep),
      ttlMs,
      sentAt: sent.now,
      appLagMsMax,
      slot: slot.buffer,
      pulse: this.pulse.buffer,
    });
    return slot;
  }

  /** Advances time in 1 ms iterations, running the keeper in each. */
  pass(ms: number): void {
    for (let i = 0; i < ms; i++) {
      this.clock.advance(1);
      this.keeper.pump(this.clock.now());
    }
  }

  /** Returns the IDs of the leases that the write renews. */
  ids(write: OwnWrite): (string | undefined)[] {
    const reader = new CommandReader();
    reader.open(write.record.subarray(BATCH_PREFIX_BYTES), 1);
    assert.equal(reader.next(), undefined);
    return Array.from({ length: reader.valueBytes / LEASE_ID_BYTES }, (_, at) => leaseIdAt(reader.value(), at)).toSorted();
  }

  answer(write: OwnWrite, ...ttlMs: readonly number[]): void {
    const writer = new ResultWriter();
    writer.beginRenewal(ttlMs.length);
    for (const each of ttlMs) writer.addRenewed(each);
    writer.endRenewal(1);
    write.done(writer.take());
  }

  left(slot: HeldSlot): number {
    return Math.round(slot.remainingMs(momentOf(this.clock)));
  }
}

test("a lease is renewed after a third of its TTL, and the new TTL counts from when the renewal was sent", () => {
  const bench = new Bench();
  const slot = bench.keep(1);
  assert.equal(bench.left(slot), 900 - heldMarginMs(900));
  bench.pass(299);
  assert.equal(bench.writes.length, 0);
  bench.pass(1);
  assert.equal(bench.writes.length, 1);
  assert.deepEqual(bench.ids(bench.writes[0]!), [idOf(1)]);
  bench.pass(200);
  assert.equal(bench.left(slot), 310);
  bench.answer(bench.writes[0]!, 900);
  assert.equal(bench.left(slot), 610, "the renewal was sent 200 ms ago");
  bench.pass(100);
  assert.equal(bench.writes.length, 2);
});

test("leases that are nearly due are renewed in the same command", () => {
  const bench = new Bench();
  bench.keep(1);
  bench.pass(100);
  bench.keep(2);
  bench.pass(100);
  bench.keep(3);
  bench.pass(100);
  assert.deepEqual(bench.ids(bench.writes[0]!), [idOf(1), idOf(2)], "less than a sixth of the third lease's TTL has elapsed");
  bench.answer(bench.writes[0]!, 900, 900);
  bench.pass(200);
  assert.deepEqual(bench.ids(bench.writes[1]!), [idOf(1), idOf(2), idOf(3)]);
});

test("a lease has one renewal in flight at a time, and a failed renewal is retried until the deadline", () => {
  const bench = new Bench();
  const slot = bench.keep(1);
  bench.pass(310);
  assert.equal(bench.writes.length, 1);
  const [first] = bench.writes;
  assert.ok(first!.timeoutMs <= 810 - 300);
  bench.pass(200);
  assert.equal(bench.writes.length, 1);
  first!.failed(new EngineError("UNAVAILABLE", "no leader", { reason: "noLeader" }));
  bench.pass(74);
  assert.equal(bench.writes.length, 1);
  bench.pass(5);
  assert.equal(bench.writes.length, 2);
  bench.pass(250);
  assert.equal(bench.left(slot), 0);
  assert.deepEqual(bench.posted, [{ kind: "lost", call: 1 }]);
  bench.answer(bench.writes[1]!, 900);
  assert.equal(bench.left(slot), 0, "a lost lease is not revived");
  bench.pass(1_000);
  assert.equal(bench.writes.length, 2);
});

test("a lease that the cluster no longer has is lost immediately", () => {
  const bench = new Bench();
  const slot = bench.keep(1);
  const other = bench.keep(2);
  bench.pass(300);
  bench.answer(bench.writes[0]!, 0, 900);
  assert.equal(bench.left(slot), 0);
  assert.equal(bench.left(other), 810);
  assert.deepEqual(bench.posted, [{ kind: "lost", call: 1 }]);
});

test("renewals pause while the application thread is blocked for too long, and resume when it runs", () => {
  const bench = new Bench();
  const slot = bench.keep(1, 900, 200);
  const other = bench.keep(2, 900, 30_000);
  bench.pass(300);
  assert.deepEqual(bench.ids(bench.writes[0]!), [idOf(2)]);
  bench.answer(bench.writes[0]!, 900);
  bench.pass(100);
  bench.pulse.stamp(bench.clock.now());
  bench.pass(80);
  assert.deepEqual(bench.ids(bench.writes[1]!), [idOf(1), idOf(2)]);
  bench.answer(bench.writes[1]!, 900, 900);
  for (let i = 0; i < 6; i++) {
    bench.pass(300);
    const write = bench.writes.at(-1)!;
    bench.answer(write, ...bench.ids(write).map(() => 900));
  }
  assert.equal(bench.left(slot), 0);
  assert.ok(bench.left(other) > 0);
  assert.deepEqual(bench.posted, [{ kind: "lost", call: 1 }]);
});

test("a released lease is not renewed, and a stopped keeper renews nothing", () => {
  const bench = new Bench();
  bench.keep(1);
  const slot = bench.keep(2);
  bench.keeper.release(1);
  bench.pass(300);
  assert.deepEqual(bench.ids(bench.writes[0]!), [idOf(2)]);
  bench.keeper.stop();
  bench.writes[0]!.failed(new EngineError("CLOSED", "closed", {}));
  bench.keep(3);
  bench.pass(1_000);
  assert.equal(bench.writes.length, 1);
  assert.equal(bench.keeper.nextAt, Number.POSITIVE_INFINITY);
  assert.equal(bench.left(slot), 0);
  assert.deepEqual(bench.posted, []);
});

test("many leases soon coalesce into a few renewal commands, even if they started at different times", () => {
  const bench = new Bench();
  for (let keep = 1; keep <= 1_000; keep++) {
    if (keep % 3 === 0) bench.clock.advance(1);
    bench.keep(keep);
  }
  const answerAll = (from: number): void => {
    for (const write of bench.writes.slice(from)) bench.answer(write, ...bench.ids(write).map(() => 900));
  };
  for (let i = 0; i < 900; i++) {
    const before = bench.writes.length;
    bench.pass(1);
    answerAll(before);
  }
  const before = bench.writes.length;
  bench.pulse.stamp(bench.clock.now());
  for (let i = 0; i < 900; i++) {
    const sent = bench.writes.length;
    bench.pass(1);
    answerAll(sent);
  }
  const commands = bench.writes.length - before;
  assert.ok(commands <= 8, `${commands} commands in three intervals`);
  assert.equal(bench.keeper.count, 1_000);
});

test("the keeper does not scan many leases while none is due", () => {
  const bench = new Bench();
  for (let keep = 1; keep <= 10_000; keep++) bench.keep(keep, 600_000 + keep);
  bench.keep(10_001, 900);
  const { remainingMs } = HeldSlot.prototype;
  let looks = 0;
  HeldSlot.prototype.remainingMs = function (this: HeldSlot, moment) {
    looks++;
    return remainingMs.call(this, moment);
  };
  try {
    for (let i = 0; i < 20; i++) {
      bench.pass(300);
      bench.answer(bench.writes.at(-1)!, 900);
    }
  } finally {
    HeldSlot.prototype.remainingMs = remainingMs;
  }
  assert.equal(bench.writes.length, 20);
  assert.ok(looks < 100, `${looks} slot checks`);
});

test("after a suspend, the keeper checks all leases when the next one is due", () => {
  const bench = new Bench();
  const slot = bench.keep(1, 60_000);
  bench.keep(2, 900);
  bench.clock.sleptMs = 60_000;
  bench.pass(300);
  assert.deepEqual(bench.posted.map((message) => message.kind === "lost" && message.call).sort(), [1, 2]);
  assert.equal(bench.left(slot), 0);
});

test("time spent suspended counts against a lease, whichever clock reveals it", () => {
  const slot = new HeldSlot();
  slot.raise({ now: 1_000, elapsed: 5_000_000 }, 10_000);
  assert.equal(slot.remainingMs({ now: 2_000, elapsed: 5_001_000 }), 8_000);
  assert.equal(Math.round(slot.remainingMs({ now: 2_000, elapsed: 5_007_000 })), 2_001);
  assert.equal(slot.remainingMs({ now: 2_000, elapsed: 5_100_000 }), 0);
  assert.equal(
    slot.remainingMs({ now: 2_000, elapsed: 4_000_000 }),
    8_000,
    "a wall clock that was set back does not prolong the lease",
  );
  // Another view of the same memory sees the same value. A later renewal counts from when it was
  // sent.
  const other = new HeldSlot(slot.buffer);
  other.raise({ now: 3_000, elapsed: 5_100_000 }, 10_000);
  assert.equal(slot.remainingMs({ now: 4_000, elapsed: 5_101_000 }), 8_000);
  other.raise({ now: 1_000, elapsed: 5_000_000 }, 10_000);
  assert.equal(slot.remainingMs({ now: 4_000, elapsed: 5_101_000 }), 8_000, "a late response does not shorten the lease");
  slot.lose();
  other.raise({ now: 9_000, elapsed: 5_106_000 }, 10_000);
  assert.equal(other.remainingMs({ now: 9_000, elapsed: 5_106_000 }), 0);
});

test("setting the wall clock expires no lease if the system tracks elapsed time, but all leases are renewed to be safe", () => {
  for (const setMs of [3_600_000, -3_600_000]) {
    const clock = new KnowingClock();
    const bench = new Bench(clock);
    const slots = [1, 2, 3].map((keep) => bench.keep(keep, 9_000));
    bench.pass(100);
    assert.equal(bench.writes.length, 0);
    clock.setMs = setMs;
    bench.pass(100);
    assert.deepEqual(
      slots.map((slot) => slot.remainingMs(momentOf(clock))),
      [7_900, 7_900, 7_900],
    );
    assert.equal(bench.writes.length, 1, "one write renews all leases");
    // The clock still detects a suspend, however the wall clock was set in the meantime.
    clock.sleptMs = 60_000;
    clock.setMs = setMs - 60_000;
    assert.deepEqual(
      slots.map((slot) => slot.remainingMs(momentOf(clock))),
      [0, 0, 0],
    );
  }
});

test("a lease's margin is a tenth of its TTL, but at least 50 ms and at most nine tenths", () => {
  assert.deepEqual([10, 100, 400, 5_000, 60_000].map(heldMarginMs), [9, 50, 50, 500, 6_000]);
});
