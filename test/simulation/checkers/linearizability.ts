/** @guarantee linearizability */
/**
 * Checks that a history of calls is linearizable. Most responses carry a revision, which supplies
 * the order that other checkers have to search for. This check is therefore fast, and also covers
 * ranges, multiple keys and leases.
 *
 *   - Order: if A returned before B was called, A's revision is at most B's, and strictly lower if
 *     B changed something. A response without a revision is assigned the first revision that fits.
 *   - Eventual reads may be stale, but a member never regresses behind its own earlier responses,
 *     even across restarts. A read with bounded staleness reflects everything acknowledged at least
 *     that long before.
 *   - No response has a revision that no member had applied by then.
 *   - Content: each response matches the model at its revision, or at the requested historical
 *     revision. A transaction's response and changes match the reference model in txn-model.ts.
 *   - Writes: each acknowledged write is exactly the change at its revision. Each change is an
 *     expiry or a write that a client requested, and is applied only once. If a write's outcome is
 *     unknown, its unique value reveals whether it was applied.
 */
import {
  CheckFailure,
  isWrite,
  getWrittenValues,
  type DataChange,
  type DataEvent,
  type DataModel,
  type Operation,
  type OperationBody,
  type ReadValue,
} from "./history.ts";
import type { Txn } from "../../../src/client/transaction.ts";
import { dataAt, hasChanged, evaluateRange, runTxn } from "./txn-model.ts";

const CHECK = "linearizability";

/** Throws CheckFailure with the offending operations. */
export function checkLinearizability(operations: readonly Operation[], model: DataModel): void {
  const claimed = new Map<number, Operation>();
  for (const operation of operations) {
    if (operation.outcome === "rejected") checkRejected(operation, model);
    checkReportedRevision(operation, model);
    if (operation.outcome === "ok") checkResponse(operation, model, claimed);
    if (operation.outcome === "unknown") checkUnknown(operation, model);
  }
  checkEveryChangeWasRequested(operations, model, claimed);
  checkOrder(operations, model);
  checkCompacted(operations);
}

function fail(finding: string, ...operations: readonly Operation[]): never {
  throw new CheckFailure(CHECK, [finding, ...operations.map((operation) => JSON.stringify(operation))].join("\n  "));
}

function checkRejected(operation: Operation, model: DataModel): void {
  for (const value of getWrittenValues(operation.body)) {
    const revision = model.putAt(value);
    if (revision !== undefined) fail(`a refused write is there, at revision ${revision}`, operation);
  }
}

/**
 * Checks a call that was rejected because a revision is compacted or in the future. The requested
 * revision must really be outside the range that the error reports.
 *
 * A scan without an explicit revision pins the history that it reads. It may fail with COMPACTED
 * only if its member installed a snapshot in the meantime, which discards that history.
 */
function checkReportedRevision(operation: Operation, model: DataModel): void {
  const { reported, body } = operation;
  if (reported === undefined) return;
  const requested = getHistoricalRevisions(body);
  if (reported.revision > model.revision)
    fail(`the error reports a revision that does not exist (the latest is ${model.revision})`, operation);
  // The first revision of history is still readable, but compacting to it again is rejected.
  const isJustified = requested.some((revision) =>
    reported.code === "FUTURE_REVISION"
      ? revision > reported.revision
      : body.kind === "compact"
        ? revision <= reported.revision
        : revision < reported.revision,
  );
  const isReplaced =
    reported.code === "COMPACTED" &&
    body.kind === "query" &&
    body.method === "scan" &&
    body.at === undefined &&
    model.wasReplaced(operation.node.split("#", 1)[0]!, operation.call, operation.end);
  if (!isJustified && !isReplaced) fail(`rejected with ${reported.code}, which is wrong`, operation);
  if (model.appliedAt(reported.revision) > operation.end)
    fail(`the error reports revision ${reported.revision} before anybody had applied it`, operation);
}

/** Checks that no revision is read after its compaction was acknowledged. Eventual reads are exempt. */
function checkCompacted(operations: readonly Operation[]): void {
  const compactions = operations.filter(({ body, outcome }) => body.kind === "compact" && outcome === "ok");
  const revisionOf = ({ body }: Operation): number => (body.kind === "compact" ? body.revision : 0);
  for (const operation of operations) {
    if (operation.outcome !== "ok" || isEventual(operation) || operation.body.kind === "compact") continue;
    const requested = operation.body.kind === "txn" ? [] : getHistoricalRevisions(operation.body);
    if (requested.length === 0) continue;
    const lowest = Math.min(...requested);
    const compaction = compactions.find((candidate) => candidate.end < operation.call && revisionOf(candidate) > lowest);
    if (compaction !== undefined) fail(`revision ${lowest} was read after its compaction`, compaction, operation);
  }
}

/** Returns the historical revisions that an operation requests. */
function getHistoricalRevisions(body: OperationBody): readonly number[] {
  switch (body.kind) {
    case "get":
    case "query":
      return body.at === undefined ? [] : [body.at];
    case "compact":
      return [body.revision];
    case "txn":
      return getTxnHistoricalRevisions(body.txn);
    default:
      return [];
  }
}

function getTxnHistoricalRevisions({ success = [], failure = [] }: Txn): readonly number[] {
  return [...success, ...failure].flatMap((op) => {
    if ("txn" in op) return getTxnHistoricalRevisions(op.txn);
    return "range" in op && op.revision !== undefined ? [op.revision] : [];
  });
}

function checkUnknown(operation: Operation, model: DataModel): void {
  const { body } = operation;
  if (body.kind !== "compareAndSwap") return;
  const revision = model.putAt(body.value);
  if (revision !== undefined && model.at(body.key, revision - 1).value !== body.expected) {
    fail(`a swap was applied at revision ${revision} although the previous value did not match`, operation);
  }
}

function checkResponse(operation: Operation, model: DataModel, claimed: Map<number, Operation>): void {
  const { body, revision } = operation;
  if (revision !== undefined && revision > model.revision)
    fail(`the response has a revision that does not exist (the latest is ${model.revision})`, operation);
  if (revision !== undefined && model.appliedAt(revision) > operation.end)
    fail(`the response has revision ${revision} before anybody had applied it`, operation);
  if (revision !== undefined && revision < (operation.minRevision ?? 0))
    fail(`the response is behind the revision requested with minRevision`, operation);
  switch (body.kind) {
    case "put":
      if (revision === undefined) fail("a put without a revision", operation);
      claim(operation, revision, { kind: "put", key: body.key, value: body.value, cause: undefined }, model, claimed);
      break;
    case "delete":
      if (body.deleted === 0) {
        if (revision !== undefined && model.at(body.key, revision).value !== undefined)
          fail("deleted nothing, but the key existed", operation);
      } else {
        if (revision === undefined) fail("a delete without a revision", operation);
        claim(operation, revision, { kind: "delete", key: body.key, value: "", cause: "request" }, model, claimed);
      }
      break;
    case "compareAndSwap": {
      const putRevision = model.putAt(body.value);
      if (body.swapped === false) {
        if (putRevision !== undefined) fail(`reported no swap, but swapped at revision ${putRevision}`, operation);
      } else {
        if (putRevision === undefined) fail("reported a swap, but the value was never written", operation);
        operation.revision ??= putRevision;
        claim(operation, putRevision, { kind: "put", key: body.key, value: body.value, cause: undefined }, model, claimed);
        if (model.at(body.key, putRevision - 1).value !== body.expected)
          fail("swapped though the value before was another", operation);
      }
      break;
    }
    case "get":
      for (const [i, value] of (body.values ?? []).entries()) {
        checkValue(operation, value, body.keys[i] as string, model);
        if (body.at === undefined) continue;
        const expected = model.at(body.keys[i] as string, body.at);
        if (!sameValue(value, expected))
          fail(`a historical read differs from the model, which has ${JSON.stringify(expected)}`, operation);
      }
      break;
    case "range":
      checkRange(operation, body, model);
      break;
    case "query":
      checkQuery(operation, body, model);
      break;
    case "txn":
      checkTxn(operation, body, model, claimed);
      break;
    case "update": {
      const last = body.attempts.at(-1);
      if (revision === undefined || last === undefined) fail("an update without a revision", operation);
      claim(operation, revision, { kind: "put", key: body.key, value: last.value, cause: undefined }, model, claimed);
      break;
    }
    case "increment": {
      const value = String(body.counter);
      operation.revision = model.firstWhere(body.key, 1, (kv) => kv.value === value);
      if (operation.revision === undefined) fail("an increment returned a value that its key never had", operation);
      claim(operation, operation.revision, { kind: "put", key: body.key, value, cause: undefined }, model, claimed);
      if (incrementAt(body.key, operation.revision, model) !== body.by) fail("an increment added the wrong amount", operation);
      break;
    }
    case "compact":
      break;
  }
}

/**
 * Compares a transaction's response and changes with the model's. If the transaction changed
 * something, the model starts from the previous revision.
 */
function checkTxn(
  operation: Operation,
  { prefix, txn, result }: OperationBody & { readonly kind: "txn" },
  model: DataModel,
  claimed: Map<number, Operation>,
): void {
  const { revision } = operation;
  if (revision === undefined || result === undefined) fail("a transaction without a revision", operation);
  const changed = hasChanged(result);
  const expected = runTxn(model, prefix, changed ? revision - 1 : revision, txn);
  if (!isSame(result, expected.response))
    fail(`a transaction's response differs from the model, which has ${JSON.stringify(expected.response)}`, operation);
  if (changed) claimTxn(operation, revision, expected.events, model, claimed);
}

function claimTxn(
  operation: Operation,
  revision: number,
  events: readonly DataEvent[],
  model: DataModel,
  claimed: Map<number, Operation>,
): void {
  const change = model.change(revision);
  const same =
    change?.events.length === events.length &&
    events.every((event, i) => {
      const actual = change.events[i] as DataEvent;
      return (
        actual.kind === event.kind && actual.key === event.key && actual.value === event.value && actual.cause === event.cause
      );
    });
  if (!same)
    fail(
      `revision ${revision} changed ${JSON.stringify(change?.events)}, but the model expects ${JSON.stringify(events)}`,
      operation,
    );
  claimRevision(operation, revision, claimed);
}

function checkQuery(operation: Operation, body: OperationBody & { readonly kind: "query" }, model: DataModel): void {
  const { prefix, options, at, result = {}, method } = body;
  const asOf = at ?? operation.revision;
  if (asOf === undefined) {
    if (method !== "count") fail("a range without a revision", operation);
    return;
  }
  const expected = evaluateRange(dataAt(model, prefix, asOf), { prefix }, options);
  const isSame =
    (result.count === undefined || result.count === expected.count) &&
    (result.more === undefined || result.more === expected.more) &&
    (result.values === undefined ||
      (result.values.length === expected.values.length &&
        result.values.every((value, i) => sameValue(value, expected.values[i] as ReadValue))));
  if (!isSame) fail(`a range as of ${asOf} differs from the model, which has ${JSON.stringify(expected)}`, operation);
}

/**
 * Checks that the change at `revision` is this operation's write, and that no other operation has
 * that revision.
 */
function claim(
  operation: Operation,
  revision: number,
  event: DataEvent,
  model: DataModel,
  claimed: Map<number, Operation>,
): void {
  const change = model.change(revision);
  const actual = change?.events[0];
  const fits =
    change?.events.length === 1 &&
    actual !== undefined &&
    actual.kind === event.kind &&
    actual.key === event.key &&
    actual.value === event.value;
  if (!fits) fail(`an acknowledged write is not what revision ${revision} changed: ${JSON.stringify(change)}`, operation);
  claimRevision(operation, revision, claimed);
}

function claimRevision(operation: Operation, revision: number, claimed: Map<number, Operation>): void {
  const other = claimed.get(revision);
  if (other !== undefined) fail(`two writes were given revision ${revision}`, other, operation);
  claimed.set(revision, operation);
}

/** Returns whether two responses are equal, treating undefined properties as missing. */
function isSame(a: unknown, b: unknown): boolean {
  if (typeof a !== "object" || typeof b !== "object" || a === null || b === null) return a === b;
  const names = new Set([...Object.keys(a), ...Object.keys(b)]);
  return [...names].every((name) => isSame(Reflect.get(a, name), Reflect.get(b, name)));
}

function sameValue(a: ReadValue, b: ReadValue): boolean {
  return (
    a.key === b.key &&
    a.value === b.value &&
    a.modRevision === b.modRevision &&
    a.createRevision === b.createRevision &&
    a.version === b.version
  );
}

function checkValue(operation: Operation, value: ReadValue, key: string, model: DataModel): void {
  const expected = operation.revision === undefined && value.value !== undefined ? model.at(key, value.modRevision) : undefined;
  if (expected !== undefined && !sameValue(value, expected)) {
    fail(`read ${JSON.stringify(value)}, which never existed; the model has ${JSON.stringify(expected)}`, operation);
  }
}

function checkRange(operation: Operation, body: OperationBody & { readonly kind: "range" }, model: DataModel): void {
  const { revision } = operation;
  if (revision === undefined) fail("a range without a revision", operation);
  const expected = model.range(body.prefix, revision);
  const expectedValues = body.limit === 0 ? expected : expected.slice(0, body.limit);
  const values = body.values ?? [];
  const same =
    values.length === expectedValues.length && values.every((value, i) => sameValue(value, expectedValues[i] as ReadValue));
  if (!same) fail(`a range returned ${JSON.stringify(values)}, but the model has ${JSON.stringify(expectedValues)}`, operation);
  if (body.count !== undefined && body.count !== expected.length)
    fail(`a range returned count ${body.count}, expected ${expected.length}`, operation);
}

/**
 * Checks that every change was requested by a client, and that each write was applied only once. An
 * expiry is valid only for a key with a lease or a TTL.
 */
function checkEveryChangeWasRequested(operations: readonly Operation[], model: DataModel, claimed: Map<number, Operation>): void {
  const writers = new Map<string, Operation>();
  const openIncrements = new Set<string>();
  const openDeletes = new Map<string, number>();
  for (const operation of operations) {
    const { body } = operation;
    for (const value of getWrittenValues(body)) writers.set(value, operation);
    if (body.kind === "increment" && operation.outcome !== "rejected") openIncrements.add(`${body.key} ${body.by}`);
    if (body.kind === "delete" && operation.outcome === "unknown")
      openDeletes.set(body.key, (openDeletes.get(body.key) ?? 0) + 1);
  }
  const appliedTxns = new Map<Operation, number>();
  for (let revision = model.startRevision + 1; revision <= model.revision; revision++) {
    const change = model.change(revision);
    const transaction = change === undefined ? undefined : findTransaction(change, writers, model);
    if (transaction !== undefined) {
      const other = appliedTxns.get(transaction);
      if (other !== undefined) fail(`a transaction was applied twice, at revisions ${other} and ${revision}`, transaction);
      appliedTxns.set(transaction, revision);
      if (claimed.get(revision) === transaction) continue;
      const { prefix, txn } = transaction.body as OperationBody & { readonly kind: "txn" };
      claimTxn(transaction, revision, runTxn(model, prefix, revision - 1, txn).events, model, claimed);
      if (transaction.outcome === "ok") fail(`a transaction was also applied at revision ${revision}`, transaction);
      continue;
    }
    for (const event of change?.events ?? []) {
      if (event.kind === "put") {
        const writer = writers.get(event.value);
        if (writer === undefined && openIncrements.delete(`${event.key} ${incrementAt(event.key, revision, model)}`)) continue;
        if (writer !== undefined && model.putAt(event.value) !== revision)
          fail(`revision ${revision} puts a value a second time`, writer);
        if (writer?.body.kind === "update") checkUpdate(writer, writer.body, event.value, revision, model);
        if (writer === undefined || !("key" in writer.body) || writer.body.key !== event.key) {
          fail(`revision ${revision} puts ${event.key} = ${event.value}, which nobody asked for`);
        }
      } else if (event.cause === "request") {
        if (claimed.has(revision)) continue;
        const open = openDeletes.get(event.key) ?? 0;
        if (open === 0) fail(`revision ${revision} deletes ${event.key}, which nobody asked for`);
        openDeletes.set(event.key, open - 1);
      } else {
        const before = model.at(event.key, revision - 1).value;
        const writer = before === undefined ? undefined : writers.get(before);
        const { body } = writer ?? {};
        const hasLease = (body?.kind === "put" || body?.kind === "compareAndSwap") && body.lease !== undefined;
        const mayBeDeleted = hasLease || (body?.kind === "put" && body.ttlMs !== undefined && event.cause === "expiry");
        if (!mayBeDeleted) fail(`revision ${revision} ends ${event.key} by ${event.cause}, which had no lease for that`);
      }
    }
  }
}

/** Returns the amount that a revision added to a counter. */
function incrementAt(key: string, revision: number, model: DataModel): number {
  return Number(model.at(key, revision).value) - Number(model.at(key, revision - 1).value ?? 0);
}

/**
 * Returns the transaction that made a change, identified by a unique value that was put for the
 * first time. A change with only deletions can be identified only by the transaction's response.
 */
function findTransaction(change: DataChange, writers: ReadonlyMap<string, Operation>, model: DataModel): Operation | undefined {
  for (const { kind, value } of change.events) {
    const writer = kind === "put" && model.putAt(value) === change.revision ? writers.get(value) : undefined;
    if (writer?.body.kind === "txn") return writer;
  }
  return undefined;
}

/**
 * Checks an update's change. Only the last attempt can have been applied, and only if the key still
 * had the revision that this attempt observed.
 */
function checkUpdate(
  operation: Operation,
  { key, attempts }: OperationBody & { readonly kind: "update" },
  value: string,
  revision: number,
  model: DataModel,
): void {
  const last = attempts.at(-1);
  if (last?.value !== value) fail(`revision ${revision} applied an update attempt that was later retried`, operation);
  const before = model.at(key, revision - 1).modRevision;
  if (before !== last.modRevision)
    fail(`revision ${revision} overwrites revision ${before}, but the update had seen ${last.modRevision}`, operation);
}

/**
 * Sweeps through calls and responses in time order, assigning each operation the first revision
 * consistent with its response and with earlier operations. The greedy choice is never worse than a
 * later revision, because operations impose only lower bounds.
 */
function checkOrder(operations: readonly Operation[], model: DataModel): void {
  const completed = operations.filter(({ outcome, reported }) => outcome === "ok" || reported?.code === "FUTURE_REVISION");
  const byCall = [...completed].sort((a, b) => a.call - b.call);
  const byEnd = [...completed].sort((a, b) => a.end - b.end);
  const revisions = new Map<Operation, number>();
  let floor: Operation | undefined;
  const floors = new Map<string, Operation>();
  /**
   * The operations that raised the floor, in order. A bounded-staleness read is constrained only by
   * those that ended long enough before it.
   */
  const floorHistory: Operation[] = [];
  const revisionOf = (operation: Operation | undefined): number =>
    operation === undefined ? 1 : (revisions.get(operation) as number);
  let ended = 0;
  for (const operation of byCall) {
    for (let before = byEnd[ended]; before !== undefined && before.end < operation.call; before = byEnd[++ended]) {
      if (!isEventual(before) && revisionOf(before) > revisionOf(floor)) {
        floor = before;
        floorHistory.push(before);
      }
      if (revisionOf(before) > revisionOf(floors.get(memberOf(before)))) floors.set(memberOf(before), before);
    }
    let predecessor = isEventual(operation) ? floors.get(memberOf(operation)) : floor;
    const { maxStaleMs } = operation;
    if (isEventual(operation) && maxStaleMs !== undefined) {
      const old = floorHistory.findLast((before) => before.end < operation.call - maxStaleMs);
      if (revisionOf(old) > revisionOf(predecessor)) predecessor = old;
    }
    const revision = firstFit(operation, Math.max(revisionOf(predecessor), operation.minRevision ?? 0), model);
    // A response without a revision gets the first one that fits, which must have been applied
    // before the response arrived.
    if (revision !== undefined && model.appliedAt(revision) > operation.end)
      fail(
        `a response matches no revision from ${revisionOf(predecessor)} on that had been applied when it arrived`,
        ...(predecessor === undefined ? [] : [predecessor]),
        operation,
      );
    if (revision === undefined) {
      fail(
        `a response is older than one that came before its call, at revision ${revisionOf(predecessor)}`,
        ...(predecessor === undefined ? [] : [predecessor]),
        operation,
      );
    }
    revisions.set(operation, revision);
  }
}

function memberOf({ node }: Operation): string {
  return node.split("#", 1)[0]!;
}

function isEventual(operation: Operation): boolean {
  return operation.consistency === "eventual" && !isWrite(operation.body);
}

/** Returns the first revision at or above `floor` at which the response is correct. */
function firstFit(operation: Operation, floor: number, model: DataModel): number | undefined {
  const { body, revision, reported } = operation;
  if (reported !== undefined) return reported.revision >= floor ? reported.revision : undefined;
  if (isMutation(body)) return (revision as number) > floor ? revision : undefined;
  if (revision !== undefined) return revision >= floor ? revision : undefined;
  if (body.kind === "compareAndSwap") return model.firstWhere(body.key, floor, (value) => value.value !== body.expected);
  // A historical revision is immutable, but the responding node must have applied it.
  if ((body.kind === "get" || body.kind === "query") && body.at !== undefined) return Math.max(floor, body.at);
  if (body.kind === "query") return firstCount(body, floor, model);
  if (body.kind !== "get") return floor;
  // All keys were read at the same revision, so iterate until one revision fits them all.
  let fit = floor;
  for (let settled = 0; settled < body.keys.length;) {
    settled = 0;
    for (const [i, key] of body.keys.entries()) {
      const observed = body.values?.[i] as ReadValue;
      const first = model.firstWhere(key, fit, (value) => sameValue(value, observed));
      if (first === undefined) return undefined;
      if (first === fit) settled++;
      fit = first;
    }
  }
  return fit;
}

/** Returns the first revision with this count, since a count response has no revision. */
function firstCount(
  { prefix, result }: OperationBody & { readonly kind: "query" },
  floor: number,
  model: DataModel,
): number | undefined {
  for (let revision = floor; revision <= model.revision; revision++) {
    if (model.range(prefix, revision).length === result?.count) return revision;
  }
  return undefined;
}

function isMutation(body: OperationBody): boolean {
  if (body.kind === "put" || body.kind === "update" || body.kind === "increment") return true;
  if (body.kind === "txn") return body.result !== undefined && hasChanged(body.result);
  if (body.kind === "delete") return body.deleted !== 0;
  return body.kind === "compareAndSwap" && body.swapped !== false;
}
