/**
 * Checks that a watch received every event exactly once and in order, by comparing its batches with
 * the model.
 */
import { CheckFailure, type DataEvent, type DataModel, type ReadValue } from "./history.ts";

export interface WatchedEvent {
  readonly kind: "put" | "delete";
  readonly key: string;
  readonly value: string;
  readonly created: boolean;
  readonly cause: DataEvent["cause"];
  /** The value before the event. Undefined if there was none or the watch did not request it. */
  readonly prevValue: string | undefined;
}

export type WatchedBatch =
  /** `more` is true if the next batch has further events of the same revision. */
  | { readonly kind: "events"; readonly revision: number; readonly events: readonly WatchedEvent[]; readonly more: boolean }
  | { readonly kind: "progress"; readonly revision: number }
  | {
      readonly kind: "reset";
      readonly revision: number;
      readonly values: readonly ReadValue[];
      readonly reason: "initial" | "compacted" | "restored";
    };

/** A simulated watch, with everything that its reader received. */
export interface WatchRecord {
  readonly watcher: string;
  /** The node that served the watch, and its boot number. */
  readonly node: string;
  readonly prefix: string;
  /** The first revision that the watch wants, or 0 until it is registered. */
  fromRevision: number;
  readonly prevKv: boolean;
  readonly only: "puts" | "deletes" | undefined;
  readonly ifCompacted: "throw" | "reset";
  /** Whether the watch requested the current data first. */
  readonly initial: boolean;
  readonly batches: WatchedBatch[];
  /** Set if the watch ended with COMPACTED. */
  compactRevision: number | undefined;
  /** Whether the watch was still open at the end, in which case it must have received everything. */
  isLive: boolean;
}

/** Throws CheckFailure with the first incorrect batch. */
export function checkWatch(watch: WatchRecord, model: DataModel): void {
  const fail = (finding: string, batch?: WatchedBatch): never => {
    const summary = { ...watch, batches: watch.batches.length };
    throw new CheckFailure(
      "watch",
      [finding, JSON.stringify(summary), ...(batch === undefined ? [] : [JSON.stringify(batch)])].join("\n  "),
    );
  };
  if (watch.fromRevision === 0) {
    if (watch.batches.length > 0) fail("received batches before the watch was registered");
    return;
  }
  // The watch has received all matching events before revision `next`.
  let next = watch.fromRevision;
  // Events of revision `next` received so far, if that revision spans several batches.
  let receivedOfNext = 0;
  const expectNothingBefore = (revision: number, batch?: WatchedBatch): void => {
    for (; next < revision; next++) {
      if (matchingEvents(watch, model, next).length > 0) fail(`the watch missed revision ${next}`, batch);
    }
  };
  for (const [i, batch] of watch.batches.entries()) {
    const isInitial = batch.kind === "reset" && batch.reason === "initial";
    if (isInitial !== (watch.initial && i === 0))
      fail("the initial data must come first, exactly once, and only if the watch requested it", batch);
    if (batch.kind === "reset" && !isInitial && watch.ifCompacted !== "reset") fail("a reset that nobody asked for", batch);
    if (batch.revision > model.revision) fail(`a batch has a revision that does not exist`, batch);
    if (batch.kind === "reset") {
      if (batch.revision < next - 1) fail(`a reset goes back to an earlier revision`, batch);
      const expected = model.range(watch.prefix, batch.revision);
      const same =
        expected.length === batch.values.length &&
        expected.every(
          (value, j) =>
            batch.values[j]?.key === value.key &&
            batch.values[j]?.value === value.value &&
            batch.values[j]?.modRevision === value.modRevision,
        );
      if (!same) fail(`a reset holds other data than ${JSON.stringify(expected)}`, batch);
      next = batch.revision + 1;
      receivedOfNext = 0;
      continue;
    }
    if (receivedOfNext > 0 && (batch.kind === "progress" || batch.revision !== next))
      fail(`revision ${next} is not complete yet`, batch);
    if (batch.kind === "progress") {
      expectNothingBefore(batch.revision + 1, batch);
      continue;
    }
    if (batch.revision < next) fail(`a batch comes again or too late: revision ${next} is expected`, batch);
    expectNothingBefore(batch.revision, batch);
    const expected = matchingEvents(watch, model, batch.revision);
    const received = receivedOfNext + batch.events.length;
    if (batch.events.length === 0 || (batch.more ? received >= expected.length : received !== expected.length))
      fail(
        `revision ${batch.revision} has ${expected.length} matching events, of which ${receivedOfNext} had come before`,
        batch,
      );
    for (const [j, event] of batch.events.entries()) {
      const expectedEvent = expected[receivedOfNext + j] as DataEvent;
      const before = model.at(expectedEvent.key, batch.revision - 1).value;
      const isCorrect =
        event.kind === expectedEvent.kind &&
        event.key === expectedEvent.key &&
        event.value === expectedEvent.value &&
        event.cause === expectedEvent.cause &&
        (event.kind === "delete" || event.created === (before === undefined)) &&
        event.prevValue === (watch.prevKv ? before : undefined);
      if (!isCorrect) fail(`an event is not what happened: ${JSON.stringify({ ...expectedEvent, before })}`, batch);
    }
    next = batch.more ? batch.revision : batch.revision + 1;
    receivedOfNext = batch.more ? received : 0;
  }
  if (watch.compactRevision !== undefined) {
    if (watch.ifCompacted === "reset") fail("ended with COMPACTED although the watch requested a reset");
    if (watch.compactRevision <= next) fail(`ended with COMPACTED though ${next} was still there`);
    return;
  }
  if (watch.isLive) expectNothingBefore(model.revision + 1);
}

function matchingEvents(watch: WatchRecord, model: DataModel, revision: number): readonly DataEvent[] {
  return (model.change(revision)?.events ?? []).filter(
    (event) =>
      event.key.startsWith(watch.prefix) &&
      (watch.only === undefined || (watch.only === "puts" ? event.kind === "put" : event.kind === "delete")),
  );
}
