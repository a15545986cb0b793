import assert from "node:assert/strict";
import { test } from "node:test";
import * as fc from "fast-check";
import { HistoryTracker } from "./history-tracker.ts";

/** A reference tracker that scans every revision. */
class ReferenceLedger {
  compacted: number;
  last: number;
  readonly bytes = new Map<number, number>();

  constructor(compactRevision: number) {
    this.compacted = compactRevision;
    this.last = compactRevision;
  }

  get total(): number {
    return this.bytesThrough(this.last);
  }

  bytesThrough(bytesThrough: number): number {
    let total = 0;
    for (const [revision, bytes] of this.bytes) if (revision > this.compacted && revision <= bytesThrough) total += bytes;
    return total;
  }

  add(revision: number, bytes: number): void {
    this.bytes.set(revision, (this.bytes.get(revision) ?? 0) + bytes);
    this.last = revision;
  }

  revisionFreeing(bytes: number): number {
    for (let revision = this.compacted + 1; revision <= this.last; revision++)
      if (this.bytesThrough(revision) >= bytes) return revision;
    return this.last > this.compacted ? this.last : 0;
  }

  freedAnyway({ maxRevisions, maxBytes }: { readonly maxRevisions: number; readonly maxBytes: number }): number {
    const lowest = Math.max(0, this.compacted - maxRevisions);
    let retainedBytes = 0;
    let largest = 0;
    for (let revision = this.compacted; revision > lowest; revision--) {
      const bytes = this.bytes.get(revision) ?? 0;
      retainedBytes += bytes;
      largest = Math.max(largest, bytes);
      if (retainedBytes - largest > maxBytes) return revision - 1;
    }
    return lowest;
  }

  trim(through: number, { maxRevisions, maxBytes }: { readonly maxRevisions: number; readonly maxBytes: number }): void {
    while (this.compacted < through && (this.last - this.compacted > maxRevisions || this.total > maxBytes)) this.compacted++;
  }
}

test("the tracker matches one that scans every revision", async () => {
  const step = fc.oneof(
    {
      weight: 6,
      arbitrary: fc.record({
        do: fc.constant("add" as const),
        after: fc.constantFrom(0, 1, 1, 1, 2, 40, 4_095, 9_000),
        bytes: fc.nat(100),
      }),
    },
    { weight: 1, arbitrary: fc.record({ do: fc.constant("compact" as const), back: fc.constantFrom(0, 1, 5, 4_096, 5_000) }) },
    {
      weight: 1,
      arbitrary: fc.record({
        do: fc.constant("trim" as const),
        back: fc.constantFrom(0, 1, 3),
        maxRevisions: fc.constantFrom(1, 3, 5_000, 1e9),
        maxBytes: fc.constantFrom(0, 100, 1e9),
      }),
    },
  );
  await fc.assert(
    fc.property(
      fc.constantFrom(0, 1, 4_094, 4_095, 100_000),
      fc.array(step, { maxLength: 25 }),
      fc.boolean(),
      (from, steps, isFreed) => {
        const tracker = new HistoryTracker({ maxRevisions: 1e9, maxBytes: 1e9 }, from);
        const reference = new ReferenceLedger(from);
        for (const action of steps) {
          if (action.do === "add") {
            const revision = Math.max(reference.last, reference.compacted + 1) + action.after;
            tracker.add(revision, action.bytes);
            reference.add(revision, action.bytes);
          } else if (action.do === "compact") {
            const through = Math.max(reference.compacted, reference.last - action.back);
            tracker.compact(through);
            reference.compacted = through;
          } else {
            const through = Math.max(0, reference.last - action.back);
            tracker.setLimits(action);
            tracker.trim(through);
            reference.trim(through, action);
          }
          assert.equal(tracker.compactRevision, reference.compacted);
          assert.equal(tracker.lastRevision, reference.last);
          assert.equal(tracker.historyBytes, reference.total);
          assert.equal(tracker.bytesThrough(reference.last - 2), reference.bytesThrough(reference.last - 2));
          // Once compacted revisions are freed, their sizes are forgotten.
          if (isFreed) tracker.forget(reference.compacted);
          for (const maxRevisions of isFreed ? [] : [0, 3, 6_000])
            for (const maxBytes of [0, 150]) {
              const limits = { maxRevisions, maxBytes };
              assert.equal(
                tracker.forcedFreeRevision(limits),
                reference.freedAnyway(limits),
                `retained: ${maxRevisions} revisions, ${maxBytes} bytes`,
              );
            }
          for (const bytes of [0, 1, 150])
            assert.equal(tracker.revisionToFree(bytes), reference.revisionFreeing(bytes), `freeing ${bytes}`);
        }
      },
    ),
    { numRuns: 150 },
  );
});
