import assert from "node:assert/strict";
import { test } from "node:test";
import { CheckFailure, DataModel } from "./history.ts";
import { checkWatch, type WatchedBatch, type WatchedEvent, type WatchRecord } from "./watch-checker.ts";

const data = new DataModel();
data.apply({ revision: 2, events: [{ kind: "put", key: "a/1", value: "v1", cause: undefined }] });
data.apply({ revision: 3, events: [{ kind: "put", key: "b/1", value: "v2", cause: undefined }] });
data.apply({ revision: 4, events: [{ kind: "put", key: "a/1", value: "v3", cause: undefined }] });
data.apply({ revision: 5, events: [{ kind: "delete", key: "a/1", value: "", cause: "expiry" }] });

const put = (key: string, value: string, created: boolean, prevValue?: string): WatchedEvent => ({
  kind: "put",
  key,
  value,
  created,
  cause: undefined,
  prevValue,
});
const events = (revision: number, ...list: readonly WatchedEvent[]): WatchedBatch => ({
  kind: "events",
  revision,
  events: list,
  more: false,
});
const part = (revision: number, ...list: readonly WatchedEvent[]): WatchedBatch => ({
  kind: "events",
  revision,
  events: list,
  more: true,
});
const FIRST = events(2, put("a/1", "v1", true));
const SECOND = events(4, put("a/1", "v3", false, "v1"));
const EXPIRY = events(5, { kind: "delete", key: "a/1", value: "", created: false, cause: "expiry", prevValue: "v3" });

const watch = (batches: readonly WatchedBatch[], overrides: Partial<WatchRecord> = {}): WatchRecord => ({
  watcher: "w",
  node: "n1#1",
  prefix: "a/",
  fromRevision: 2,
  prevKv: true,
  only: undefined,
  ifCompacted: "throw",
  initial: false,
  batches: [...batches],
  compactRevision: undefined,
  isLive: true,
  ...overrides,
});
const assertCheckFails = (record: WatchRecord, finding: RegExp): void => {
  assert.throws(
    () => checkWatch(record, data),
    (error) => error instanceof CheckFailure && finding.test(error.message),
  );
};

test("a complete watch is accepted from the start or the middle, with a filter, or ended early by its reader", () => {
  checkWatch(watch([FIRST, SECOND, EXPIRY]), data);
  checkWatch(watch([SECOND, EXPIRY], { fromRevision: 3 }), data);
  checkWatch(watch([EXPIRY], { only: "deletes" }), data);
  checkWatch(watch([FIRST], { isLive: false }), data);
  checkWatch(watch([FIRST, { kind: "progress", revision: 3 }, SECOND, EXPIRY, { kind: "progress", revision: 5 }]), data);
});

/** @guarantee watches */
test("a lost, duplicated, reordered or misplaced batch is rejected", () => {
  assertCheckFails(watch([FIRST, EXPIRY]), /the watch missed revision 4/);
  assertCheckFails(watch([FIRST, SECOND]), /the watch missed revision 5/);
  assertCheckFails(watch([FIRST, FIRST, SECOND, EXPIRY]), /again or too late/);
  assertCheckFails(watch([SECOND, FIRST, EXPIRY]), /the watch missed revision 2/);
  assertCheckFails(watch([FIRST, { kind: "progress", revision: 4 }]), /the watch missed revision 4/);
});

test("an event with the wrong value, previous value, cause or creation is rejected", () => {
  assertCheckFails(watch([events(2, put("a/1", "v9", true))]), /not what happened/);
  assertCheckFails(watch([FIRST, events(4, put("a/1", "v3", false, "v2"))]), /not what happened/);
  assertCheckFails(watch([events(2, put("a/1", "v1", false))]), /not what happened/);
  assertCheckFails(
    watch([
      FIRST,
      SECOND,
      events(5, { kind: "delete", key: "a/1", value: "", created: false, cause: "request", prevValue: "v3" }),
    ]),
    /not what happened/,
  );
});

/** @guarantee watches */
test("a watch may get a reset with the current data, or an error, instead of compacted events", () => {
  const reset: WatchedBatch = { kind: "reset", revision: 4, values: [data.at("a/1", 4)], reason: "compacted" };
  checkWatch(watch([reset, EXPIRY], { ifCompacted: "reset" }), data);
  assertCheckFails(watch([reset, EXPIRY]), /nobody asked for/);
  assertCheckFails(watch([EXPIRY], { initial: true, fromRevision: 5 }), /must come first/);
  assertCheckFails(watch([{ ...reset, reason: "initial" }, EXPIRY], { ifCompacted: "reset" }), /must come first/);
  checkWatch(watch([{ ...reset, reason: "initial" }, EXPIRY], { initial: true, fromRevision: 4 }), data);
  assertCheckFails(watch([{ ...reset, values: [] }], { ifCompacted: "reset" }), /other data/);
  checkWatch(watch([], { compactRevision: 4 }), data);
  assertCheckFails(watch([], { compactRevision: 1 }), /still there/);
  assertCheckFails(watch([FIRST, SECOND], { compactRevision: 5 }), /5 was still there/);
});

/** @guarantee watches */
test("a revision split across batches must be complete, ordered and contiguous", () => {
  const model = new DataModel();
  const keys = ["a/1", "a/2", "a/3"];
  model.apply({ revision: 2, events: keys.map((key) => ({ kind: "put", key, value: `v ${key}`, cause: undefined })) });
  model.apply({ revision: 3, events: [{ kind: "put", key: "a/1", value: "w", cause: undefined }] });
  const [one, two, three] = keys.map((key) => put(key, `v ${key}`, true)) as [WatchedEvent, WatchedEvent, WatchedEvent];
  const next = events(3, put("a/1", "w", false, "v a/1"));
  const check = (...batches: readonly WatchedBatch[]): void => checkWatch(watch(batches, { ifCompacted: "reset" }), model);
  const assertBatchesFail = (finding: RegExp, ...batches: readonly WatchedBatch[]): void => {
    assert.throws(
      () => check(...batches),
      (error) => error instanceof CheckFailure && finding.test(error.message),
    );
  };
  check(part(2, one), part(2, two), events(2, three), next);
  check(part(2, one, two), events(2, three), next);
  checkWatch(watch([part(2, one)], { isLive: false }), model);
  checkWatch(watch([part(2, one)], { compactRevision: 3 }), model);
  // A mid-revision reset supersedes the earlier parts.
  const reset: WatchedBatch = { kind: "reset", revision: 2, values: keys.map((key) => model.at(key, 2)), reason: "compacted" };
  check(part(2, one), reset, next);
  assertBatchesFail(/the watch missed revision 2/, part(2, one));
  assertBatchesFail(/not what happened/, part(2, one), events(2, three, two), next);
  assertBatchesFail(/of which 1 had come before/, part(2, one), events(2, three), next);
  assertBatchesFail(/of which 1 had come before/, part(2, one), part(2, two, three), next);
  assertBatchesFail(/not what happened/, part(2, one), part(2, one), events(2, three), next);
  assertBatchesFail(/is not complete yet/, part(2, one), next);
  assertBatchesFail(/is not complete yet/, part(2, one), { kind: "progress", revision: 2 });
  assertBatchesFail(/of which 0 had come before/, part(2), events(2, one, two, three), next);
});
