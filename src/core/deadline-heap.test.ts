import assert from "node:assert/strict";
import { test } from "node:test";
import * as fc from "fast-check";
import { DeadlineHeap, type DeadlineItem } from "./deadline-heap.ts";

test("the earliest deadline comes first after any additions and removals", async () => {
  const step = fc.record({ deadline: fc.nat(50), remove: fc.option(fc.nat(20), { nil: undefined }) });
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 80 }), (steps) => {
      const heap = new DeadlineHeap<DeadlineItem>();
      const model: DeadlineItem[] = [];
      for (const { deadline, remove } of steps) {
        const removed = remove === undefined ? undefined : model[remove];
        if (removed === undefined) {
          const timed = { deadline, heapIndex: -1 };
          heap.add(timed);
          model.push(timed);
        } else {
          heap.remove(removed);
          heap.remove(removed);
          model.splice(model.indexOf(removed), 1);
          assert.equal(removed.heapIndex, -1);
        }
        assert.equal(heap.size, model.length);
        assert.equal(heap.first?.deadline, model.length === 0 ? undefined : Math.min(...model.map((timed) => timed.deadline)));
      }
    }),
  );
});
