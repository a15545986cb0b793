import assert from "node:assert/strict";
import { test } from "node:test";
import * as fc from "fast-check";
import { LEASE_GRANTED, LEASE_IMPLICIT, LeaseTable } from "./lease-table.ts";

const leaseId = (number: number): string => (number + 1).toString(16).padStart(16, "0");

/** @guarantee expiry */
test("leases expire in order of deadline and ID after any additions and removals", async () => {
  const step = fc.record({ id: fc.nat(30), dueMs: fc.nat(10), remove: fc.boolean() });
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 80 }), (steps) => {
      const table = new LeaseTable();
      const model = new Map<string, { dueMs: number; ref: number }>();
      let refs = 0;
      for (const { id: number, dueMs, remove } of steps) {
        const id = leaseId(number);
        const existing = model.get(id);
        assert.equal(table.has(id), existing !== undefined);
        if (existing !== undefined && remove) {
          table.detach(id, existing.ref);
          model.delete(id);
        } else if (existing === undefined) {
          const ref = ++refs;
          table.add({ id, ttlMs: 1, dueMs, kind: LEASE_IMPLICIT });
          table.attach(id, ref);
          model.set(id, { dueMs, ref });
        }
        assert.equal(table.count, model.size);
        assert.equal(table.nextDue, model.size === 0 ? undefined : Math.min(...[...model.values()].map((lease) => lease.dueMs)));
        assert.equal(table.copyColumns().count, model.size);
      }
      const expected = [...model].sort(([left, { dueMs: a }], [right, { dueMs: b }]) => a - b || (left < right ? -1 : 1));
      const expired: [string, number][] = [];
      for (let id = table.due(10); id !== undefined; id = table.due(10)) {
        const [first] = table.remove(id).refs;
        expired.push([id, first!]);
      }
      assert.deepEqual(
        expired,
        expected.map(([id, { ref }]) => [id, ref]),
      );
    }),
  );
});

test("a lease created by a put ends with its last key, but a granted one does not", () => {
  for (const kind of [LEASE_IMPLICIT, LEASE_GRANTED]) {
    const table = new LeaseTable();
    const id = leaseId(1);
    table.add({ id, ttlMs: 1, dueMs: 1, kind });
    assert.equal(table.finishRestore(), kind === LEASE_GRANTED, "a put's implicit lease does not exist without a key");
    for (const ref of [7, 5, 9]) table.attach(id, ref);
    table.detach(id, 5);
    table.detach(id, 5);
    table.attach(id, 4);
    assert.equal(table.finishRestore(), true);
    const { count, refs } = table.refs(id);
    assert.equal(count, 3);
    assert.deepEqual([...refs].sort(), [4, 7, 9]);
    for (const ref of [4, 7, 9]) table.detach(id, ref);
    assert.equal(table.has(id), kind === LEASE_GRANTED);
    assert.equal(table.refs(id).count, 0);
  }
});

test("no lease ends while a state is being restored", () => {
  const table = new LeaseTable();
  table.beginRestore();
  table.add({ id: leaseId(1), ttlMs: 1, dueMs: 1, kind: LEASE_IMPLICIT });
  table.attach(leaseId(1), 7);
  table.detach(leaseId(1), 7);
  table.attach(leaseId(1), 9);
  assert.equal(table.finishRestore(), true);
  table.detach(leaseId(1), 9);
  assert.equal(table.has(leaseId(1)), false);
});

test("renewal restores the full TTL and preserves expiry order, and an expired lease cannot be renewed", async () => {
  const ids = Array.from({ length: 50 }, (_, at) => leaseId(at));
  const renewal = fc.record({ id: fc.constantFrom(...ids), elapsedMs: fc.nat(3) });
  await fc.assert(
    fc.property(fc.array(renewal, { maxLength: 200 }), (renewals) => {
      const table = new LeaseTable();
      const due = new Map<string, number>();
      for (const [at, id] of ids.entries()) {
        table.add({ id, ttlMs: 5 + (at % 7), dueMs: 5 + (at % 7), kind: LEASE_GRANTED });
        due.set(id, 5 + (at % 7));
      }
      let clockMs = 0;
      for (const { id, elapsedMs } of renewals) {
        clockMs += elapsedMs;
        const ttlMs = 5 + (ids.indexOf(id) % 7);
        const isLive = due.get(id)! > clockMs;
        assert.equal(table.isLive(id, clockMs), isLive);
        assert.equal(table.renew(id, clockMs), isLive ? ttlMs : 0);
        if (isLive) due.set(id, clockMs + ttlMs);
        assert.equal(table.dueOf(id), due.get(id));
        assert.equal(table.nextDue, Math.min(...due.values()));
      }
      const expected = [...due].sort(([left, a], [right, b]) => a - b || (left < right ? -1 : 1)).map(([id]) => id);
      const expired: string[] = [];
      for (let id = table.due(1_000_000); id !== undefined; id = table.due(1_000_000)) {
        table.remove(id);
        expired.push(id);
      }
      assert.deepEqual(expired, expected);
    }),
    { numRuns: 50 },
  );
});

test("a lease can hold more keys than a single set could without a long pause", () => {
  const table = new LeaseTable();
  const id = leaseId(1);
  table.add({ id, ttlMs: 1, dueMs: 1, kind: LEASE_GRANTED });
  const count = 40_000;
  for (let at = 1; at <= count; at++) table.attach(id, at * 8);
  for (let at = 1; at <= count; at += 2) table.detach(id, at * 8);
  const { count: remaining, refs } = table.remove(id);
  assert.equal(remaining, count / 2);
  const sortedRefs = [...refs].sort((a, b) => a - b);
  assert.deepEqual([sortedRefs.length, sortedRefs[0], sortedRefs.at(-1)], [count / 2, 16, count * 8]);
});

test("only leases with keys count as such, after any attachments and removals", async () => {
  const step = fc.tuple(fc.nat(3), fc.constantFrom("attach", "attach", "detach", "remove"));
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 60, size: "max" }), (steps) => {
      const table = new LeaseTable();
      for (const [position, [number, action]] of steps.entries()) {
        const id = leaseId(number);
        if (!table.has(id)) table.add({ id, ttlMs: 1, dueMs: 1, kind: number === 0 ? LEASE_IMPLICIT : LEASE_GRANTED });
        else if (action === "attach") table.attach(id, position);
        else if (action === "detach") table.detach(id, [...table.refs(id).refs][0] ?? position);
        else table.remove(id);
        assert.equal(table.countWithKeys, [0, 1, 2, 3].filter((each) => table.refs(leaseId(each)).count > 0).length);
      }
    }),
  );
});
