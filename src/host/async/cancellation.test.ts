import assert from "node:assert/strict";
import { test } from "node:test";
import { EngineError } from "../../errors.ts";
import { Cancellation } from "./cancellation.ts";

const createReason = (): EngineError => new EngineError("CLOSED", "closed", {});

test("listeners run once and in order, unless they are removed first, even by another listener", () => {
  const cancellation = new Cancellation();
  const calls: string[] = [];
  const undoRemoved = cancellation.onCancel(() => calls.push("removed"));
  cancellation.onCancel(() => {
    calls.push("first");
    undoSkipped();
    cancellation.onCancel(() => calls.push("nested"));
  });
  const undoSkipped = cancellation.onCancel(() => calls.push("skipped"));
  undoRemoved();
  cancellation.onCancel({ onCancelled: (source) => calls.push(source.reason!.code) });
  undoRemoved();
  cancellation.cancel(createReason);
  cancellation.cancel(createReason);
  assert.deepEqual(calls, ["first", "nested", "CLOSED"]);
});

test("a parent passes its reason to its children, and retains none that is canceled or detached", () => {
  const [parent, child, detached] = [new Cancellation(), new Cancellation(), new Cancellation()];
  child.cancelWith(parent);
  detached.cancelWith(parent)();
  parent.cancel(createReason);
  assert.deepEqual([child.reason === parent.reason, detached.isCancelled()], [true, false]);
  child.cancelWith(detached);
  const later = new Cancellation();
  later.cancelWith(detached);
  later.cancel(createReason);
  assert.equal(detached.shift(), undefined);
});
