import assert from "node:assert/strict";
import { test } from "node:test";
import { BATCH_PREFIX_BYTES } from "../../core/batch.ts";
import { CommandReader } from "../../core/kv/commands/command.ts";
import { ResultWriter } from "../../core/kv/results/result.ts";
import { EngineError } from "../../errors.ts";
import { ManualClock } from "../../transport/test/manual-clock.ts";
import { AppHeartbeat } from "./application-heartbeat.ts";
import type { FromNode } from "../messages.ts";
import { LeaseDeadline, leaseMarginMs, readClocks } from "./lease-deadline.ts";
import { KeepAliveManager } from "./lease-keep-alive.ts";
import type { InternalWrite } from "../internal-write.ts";
import { LEASE_ID_BYTES, leaseIdAt } from "../../core/kv/table/lease-id.ts";

const leaseId = (number: number): string => number.toString(16).padStart(16, "0");

/** A clock whose machine can be suspended, during which only the wall clock advances. */
class SuspendableClock extends ManualClock {
  suspendedMs = 0;

  override wallNow(): number {
    return super.wallNow() + this.suspendedMs;
  }
}

/** A clock whose system tracks time spent suspended, as Linux does. Its wall clock can also be set. */
class SuspendAwareClock extends SuspendableClock {
  wallOffsetMs = 0;

  override wallNow(): number {
    return super.wallNow() + this.wallOffsetMs;
  }

  elapsedNow(): number {
    return this.now() + this.suspendedMs;
  }
}

class Fixture {
  readonly clock: SuspendableClock;
  readonly writes: InternalWrite[] = [];
  readonly posted: FromNode[] = [];
  readonly heartbeat = new AppHeartbeat();
  readonly keepAlive: KeepAliveManager;

  constructor(clock = new SuspendableClock()) {
    this.clock = clock;
    this.keepAlive = new KeepAliveManager({
      clock,
      write: (write) => this.writes.push(write),
      post: (message) => this.posted.push(message),
    });
  }

  keep(keep: number, ttlMs = 900, maxAppLagMs = 30_000): LeaseDeadline {
    const slot = new LeaseDeadline();
    const sent = readClocks(this.clock);
    slot.extend(sent, ttlMs);
    this.heartbeat.beat(sent.now);
    this.keepAlive.add({
      kind: "keepAlive",
      call: keep,
      lease: leaseId(keep),
      ttlMs,
      sentAt: sent.now,
      maxAppLagMs,
      slot: slot.words,
      pulse: this.heartbeat.timestamp,
    });
    return slot;
  }

  /** Advances time in 1 ms iterations, running the keeper in each. */
  advance(ms: number): void {
    for (let i = 0; i < ms; i++) {
      this.clock.advance(1);
      this.keepAlive.pump(this.clock.now());
    }
  }

  /** Returns the IDs of the leases that the write renews. */
  renewedIds(write: InternalWrite): (string | undefined)[] {
    const reader = new CommandReader();
    reader.open(write.record.subarray(BATCH_PREFIX_BYTES), 1);
    assert.equal(reader.next(), undefined);
    return Array.from({ length: reader.valueBytes / LEASE_ID_BYTES }, (_, at) => leaseIdAt(reader.value(), at)).toSorted();
  }

  respond(write: InternalWrite, ...ttlMs: readonly number[]): void {
    const writer = new ResultWriter();
    writer.beginRenewal(ttlMs.length);
    for (const renewedTtlMs of ttlMs) writer.addRenewed(renewedTtlMs);
    writer.endRenewal(1);
    write.done(writer.take());
  }

  remainingMs(slot: LeaseDeadline): number {
    return Math.round(slot.remainingMs(readClocks(this.clock)));
  }
}

/** @guarantee expiry */
test("a lease is renewed after a third of its TTL, and the new TTL counts from when the renewal was sent", () => {
  const fixture = new Fixture();
  const slot = fixture.keep(1);
  assert.equal(fixture.remainingMs(slot), 900 - leaseMarginMs(900));
  fixture.advance(299);
  assert.equal(fixture.writes.length, 0);
  fixture.advance(1);
  assert.equal(fixture.writes.length, 1);
  assert.deepEqual(fixture.renewedIds(fixture.writes[0]!), [leaseId(1)]);
  fixture.advance(200);
  assert.equal(fixture.remainingMs(slot), 310);
  fixture.respond(fixture.writes[0]!, 900);
  assert.equal(fixture.remainingMs(slot), 610, "the renewal was sent 200 ms ago");
  fixture.advance(100);
  assert.equal(fixture.writes.length, 2);
});

test("leases that are nearly due are renewed in the same command", () => {
  const fixture = new Fixture();
  fixture.keep(1);
  fixture.advance(100);
  fixture.keep(2);
  fixture.advance(100);
  fixture.keep(3);
  fixture.advance(100);
  assert.deepEqual(
    fixture.renewedIds(fixture.writes[0]!),
    [leaseId(1), leaseId(2)],
    "less than a sixth of the third lease's TTL has elapsed",
  );
  fixture.respond(fixture.writes[0]!, 900, 900);
  fixture.advance(200);
  assert.deepEqual(fixture.renewedIds(fixture.writes[1]!), [leaseId(1), leaseId(2), leaseId(3)]);
});

test("a lease has one renewal in flight at a time, and a failed renewal is retried until the deadline", () => {
  const fixture = new Fixture();
  const slot = fixture.keep(1);
  fixture.advance(310);
  assert.equal(fixture.writes.length, 1);
  const [first] = fixture.writes;
  assert.ok(first!.timeoutMs <= 810 - 300);
  fixture.advance(200);
  assert.equal(fixture.writes.length, 1);
  first!.failed(new EngineError("UNAVAILABLE", "no leader", { reason: "noLeader" }));
  fixture.advance(74);
  assert.equal(fixture.writes.length, 1);
  fixture.advance(5);
  assert.equal(fixture.writes.length, 2);
  fixture.advance(250);
  assert.equal(fixture.remainingMs(slot), 0);
  assert.deepEqual(fixture.posted, [{ kind: "lost", call: 1 }]);
  fixture.respond(fixture.writes[1]!, 900);
  assert.equal(fixture.remainingMs(slot), 0, "a lost lease is not revived");
  fixture.advance(1_000);
  assert.equal(fixture.writes.length, 2);
});

test("a lease that the cluster no longer has is lost immediately", () => {
  const fixture = new Fixture();
  const slot = fixture.keep(1);
  const other = fixture.keep(2);
  fixture.advance(300);
  fixture.respond(fixture.writes[0]!, 0, 900);
  assert.equal(fixture.remainingMs(slot), 0);
  assert.equal(fixture.remainingMs(other), 810);
  assert.deepEqual(fixture.posted, [{ kind: "lost", call: 1 }]);
});

/** @guarantee expiry */
test("renewals pause while the application thread is blocked for too long, and resume when it runs", () => {
  const fixture = new Fixture();
  const slot = fixture.keep(1, 900, 200);
  const other = fixture.keep(2, 900, 30_000);
  fixture.advance(300);
  assert.deepEqual(fixture.renewedIds(fixture.writes[0]!), [leaseId(2)]);
  fixture.respond(fixture.writes[0]!, 900);
  fixture.advance(100);
  fixture.heartbeat.beat(fixture.clock.now());
  fixture.advance(80);
  assert.deepEqual(fixture.renewedIds(fixture.writes[1]!), [leaseId(1), leaseId(2)]);
  fixture.respond(fixture.writes[1]!, 900, 900);
  for (let i = 0; i < 6; i++) {
    fixture.advance(300);
    const write = fixture.writes.at(-1)!;
    fixture.respond(write, ...fixture.renewedIds(write).map(() => 900));
  }
  assert.equal(fixture.remainingMs(slot), 0);
  assert.ok(fixture.remainingMs(other) > 0);
  assert.deepEqual(fixture.posted, [{ kind: "lost", call: 1 }]);
});

test("a released lease is not renewed, and a stopped keeper renews nothing", () => {
  const fixture = new Fixture();
  fixture.keep(1);
  const slot = fixture.keep(2);
  fixture.keepAlive.release(1);
  fixture.advance(300);
  assert.deepEqual(fixture.renewedIds(fixture.writes[0]!), [leaseId(2)]);
  fixture.keepAlive.stop();
  fixture.writes[0]!.failed(new EngineError("CLOSED", "closed", {}));
  fixture.keep(3);
  fixture.advance(1_000);
  assert.equal(fixture.writes.length, 1);
  assert.equal(fixture.keepAlive.nextAt, Number.POSITIVE_INFINITY);
  assert.equal(fixture.remainingMs(slot), 0);
  assert.deepEqual(fixture.posted, []);
});

test("many leases soon coalesce into a few renewal commands, even if they started at different times", () => {
  const fixture = new Fixture();
  for (let keep = 1; keep <= 1_000; keep++) {
    if (keep % 3 === 0) fixture.clock.advance(1);
    fixture.keep(keep);
  }
  const respondToAll = (from: number): void => {
    for (const write of fixture.writes.slice(from)) fixture.respond(write, ...fixture.renewedIds(write).map(() => 900));
  };
  for (let i = 0; i < 900; i++) {
    const before = fixture.writes.length;
    fixture.advance(1);
    respondToAll(before);
  }
  const before = fixture.writes.length;
  fixture.heartbeat.beat(fixture.clock.now());
  for (let i = 0; i < 900; i++) {
    const sent = fixture.writes.length;
    fixture.advance(1);
    respondToAll(sent);
  }
  const commands = fixture.writes.length - before;
  assert.ok(commands <= 8, `${commands} commands in three intervals`);
  assert.equal(fixture.keepAlive.count, 1_000);
});

test("the keeper does not scan many leases while none is due", () => {
  const fixture = new Fixture();
  for (let keep = 1; keep <= 10_000; keep++) fixture.keep(keep, 600_000 + keep);
  fixture.keep(10_001, 900);
  const { remainingMs } = LeaseDeadline.prototype;
  let slotChecks = 0;
  LeaseDeadline.prototype.remainingMs = function (this: LeaseDeadline, moment) {
    slotChecks++;
    return remainingMs.call(this, moment);
  };
  try {
    for (let i = 0; i < 20; i++) {
      fixture.advance(300);
      fixture.respond(fixture.writes.at(-1)!, 900);
    }
  } finally {
    LeaseDeadline.prototype.remainingMs = remainingMs;
  }
  assert.equal(fixture.writes.length, 20);
  assert.ok(slotChecks < 100, `${slotChecks} slot checks`);
});

test("after a suspend, the keeper checks all leases when the next one is due", () => {
  const fixture = new Fixture();
  const slot = fixture.keep(1, 60_000);
  fixture.keep(2, 900);
  fixture.clock.suspendedMs = 60_000;
  fixture.advance(300);
  assert.deepEqual(fixture.posted.map((message) => message.kind === "lost" && message.call).sort(), [1, 2]);
  assert.equal(fixture.remainingMs(slot), 0);
});

/** @guarantee expiry */
test("time spent suspended counts against a lease, whichever clock reveals it", () => {
  const slot = new LeaseDeadline();
  slot.extend({ now: 1_000, elapsed: 5_000_000 }, 10_000);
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
  const other = new LeaseDeadline(slot.words);
  other.extend({ now: 3_000, elapsed: 5_100_000 }, 10_000);
  assert.equal(slot.remainingMs({ now: 4_000, elapsed: 5_101_000 }), 8_000);
  other.extend({ now: 1_000, elapsed: 5_000_000 }, 10_000);
  assert.equal(slot.remainingMs({ now: 4_000, elapsed: 5_101_000 }), 8_000, "a late response does not shorten the lease");
  slot.markLost();
  other.extend({ now: 9_000, elapsed: 5_106_000 }, 10_000);
  assert.equal(other.remainingMs({ now: 9_000, elapsed: 5_106_000 }), 0);
});

/** @guarantee expiry */
test("setting the wall clock expires no lease if the system tracks elapsed time, but all leases are renewed to be safe", () => {
  for (const wallOffsetMs of [3_600_000, -3_600_000]) {
    const clock = new SuspendAwareClock();
    const fixture = new Fixture(clock);
    const slots = [1, 2, 3].map((keep) => fixture.keep(keep, 9_000));
    fixture.advance(100);
    assert.equal(fixture.writes.length, 0);
    clock.wallOffsetMs = wallOffsetMs;
    fixture.advance(100);
    assert.deepEqual(
      slots.map((slot) => slot.remainingMs(readClocks(clock))),
      [7_900, 7_900, 7_900],
    );
    assert.equal(fixture.writes.length, 1, "one write renews all leases");
    // The clock still detects a suspend, however the wall clock was set in the meantime.
    clock.suspendedMs = 60_000;
    clock.wallOffsetMs = wallOffsetMs - 60_000;
    assert.deepEqual(
      slots.map((slot) => slot.remainingMs(readClocks(clock))),
      [0, 0, 0],
    );
  }
});

test("a lease's margin is a tenth of its TTL, but at least 50 ms and at most nine tenths", () => {
  assert.deepEqual([10, 100, 400, 5_000, 60_000].map(leaseMarginMs), [9, 50, 50, 500, 6_000]);
});
