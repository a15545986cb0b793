/** Compares the per-key search, which skips most orders, with one that tries them all. */
import assert from "node:assert/strict";
import { test } from "node:test";
import * as fc from "fast-check";
import { propertyRuns } from "../../support/depth.ts";
import { CheckFailure, type Operation, type OperationBody } from "./history.ts";
import { checkKeys } from "./key-linearizability.ts";

const key = "k";
const value = fc.constantFrom("a", "b", "c", "d");
const valueOrNone = fc.option(value, { nil: undefined, freq: 3 });
const bodies = fc.oneof(
  value.map((written): OperationBody => ({ kind: "put", key, value: written, ttlMs: undefined })),
  fc.constantFrom(0, 1).map((deleted): OperationBody => ({ kind: "delete", key, deleted })),
  fc
    .record({ expected: valueOrNone, value, swapped: fc.boolean() })
    .map((swap): OperationBody => ({ kind: "compareAndSwap", key, ...swap })),
  valueOrNone.map((seen): OperationBody => {
    return { kind: "get", keys: [key], values: [{ key, value: seen, modRevision: 0, createRevision: 0, version: 0 }] };
  }),
);
const operations = fc.tuple(bodies, fc.nat(8), fc.nat(6), fc.boolean()).map(([body, call, duration, isLost]): Operation => {
  const isUnknown = isLost && body.kind !== "get";
  const end = isUnknown ? Number.POSITIVE_INFINITY : call + duration;
  const outcome = isUnknown ? "unknown" : "ok";
  return { client: "c", node: "n1#1", call, end, body, consistency: "linearizable", outcome, revision: undefined };
});

/** Returns the value after the operation, and whether its response is the one that it would get. */
function apply(body: OperationBody, before: string | undefined): readonly [string | undefined, boolean] {
  if (body.kind === "put") return [body.value, true];
  if (body.kind === "delete") return [undefined, body.deleted === Number(before !== undefined)];
  if (body.kind === "compareAndSwap") return before === body.expected ? [body.value, body.swapped!] : [before, !body.swapped];
  return [before, body.kind === "get" && body.values![0]!.value === before];
}

function hasOrder(pending: readonly Operation[], before?: string): boolean {
  if (pending.every(({ outcome }) => outcome === "unknown")) return true;
  return pending.some((next, at) => {
    const [after, fits] = apply(next.body, before);
    const mayBeNext = (fits || next.outcome === "unknown") && pending.every(({ end }) => end >= next.call);
    return mayBeNext && hasOrder(pending.toSpliced(at, 1), after);
  });
}

test("the per-key check accepts exactly the histories that have a valid order", async () => {
  const verdicts = new Set<boolean>();
  const property = fc.property(fc.array(operations, { minLength: 3, maxLength: 8 }), (history) => {
    const check = (): boolean => checkKeys(history, { skip: () => false, maxSteps: 100_000 });
    const isValid = hasOrder(history);
    verdicts.add(isValid);
    if (isValid) assert.equal(check(), true);
    else assert.throws(check, CheckFailure);
  });
  await fc.assert(property, propertyRuns(10_000));
  assert.equal(verdicts.size, 2);
});
