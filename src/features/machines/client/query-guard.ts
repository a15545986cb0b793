/**
 * Runs queries, and rejects those that change the state. A checked call goes through a journal that is never committed. That
 * makes a query several times slower, so each function is checked at its first calls, and then by sampling.
 */
import { types } from "node:util";
import { EngineError, invalidArgument, messageOf } from "../../../errors.ts";
import { bestEffort } from "../../../host/best-effort.ts";
import type { EncodableState } from "./encodable-state.ts";
import { copyValue, detachError } from "./machine-values.ts";

const FIRST_CALLS = 16;
const SAMPLE_INTERVAL = 64;
/** Without rollback, a check copies and encodes the state. It is repeated after one call for each so many bytes. */
const BYTES_PER_SKIPPED_CALL = 4;
/** Functions that are generated at run time could have any number of sources. Further ones are always checked. */
const SOURCES_MAX = 10_000;

interface QueryRecord {
  /** The calls that are still to be checked before the next sample. It is infinite once the function has changed the state. */
  checksLeft: number;
  skipsLeft: number;
}

export interface QueryTarget {
  readonly state: EncodableState;
  /** Whether proxies can stand in for the state's objects. If not, only a small state can be checked. */
  readonly hasDrafts: boolean;
  readonly isSmall: boolean;
}

export class QueryGuard {
  /** By source, because a query is usually a new closure at each call. */
  readonly #records = new Map<string, QueryRecord>();
  /** Comparing a source is cheaper than hashing it. */
  #last: { readonly source: string; readonly record: QueryRecord } | undefined;

  /** Returns a copy of the result. */
  run<T>(read: (state: object) => T, { state, hasDrafts, isSmall }: QueryTarget): T {
    const record = this.#recordOf(read);
    const isDue = record.checksLeft > 0 || record.skipsLeft-- <= 0;
    if (!isDue || !(hasDrafts || isSmall)) return copyQueryResult(read(state.root));
    record.checksLeft--;
    return hasDrafts ? runOnDrafts(read, state, record) : runOnCopy(read, state, record);
  }

  #recordOf(read: object): QueryRecord {
    const source = Function.prototype.toString.call(read);
    if (source === this.#last?.source) return this.#last.record;
    let record = this.#records.get(source);
    if (record === undefined) {
      record = { checksLeft: FIRST_CALLS, skipsLeft: 0 };
      if (this.#records.size < SOURCES_MAX) this.#records.set(source, record);
    }
    this.#last = { source, record };
    return record;
  }
}

function runOnDrafts<T>(read: (state: object) => T, state: EncodableState, record: QueryRecord): T {
  const journal = state.openJournal();
  try {
    const result = copyQueryResult(read(journal.wrap(state.root)));
    if (!journal.hasWrites) return result;
    throw changedStateError(record);
  } catch (error) {
    if (journal.hasWrites) throw changedStateError(record);
    // structuredClone(), and the private fields of a class, reject proxies, but are valid ways to read.
    const rejectsProxy =
      (error as Error | undefined)?.name === "DataCloneError" || (!journal.isStrict && error instanceof TypeError);
    if (!rejectsProxy) throw detachError(error);
  } finally {
    journal.rollBack();
    record.skipsLeft = SAMPLE_INTERVAL - 1;
  }
  return copyQueryResult(read(state.root));
}

function runOnCopy<T>(read: (state: object) => T, state: EncodableState, record: QueryRecord): T {
  const encode = (each: EncodableState): Buffer | undefined => bestEffort(() => Buffer.concat([...each.encode()]));
  const copy = bestEffort(() => state.copy());
  const before = copy && encode(copy);
  record.skipsLeft = SAMPLE_INTERVAL + (before?.length ?? 0) / BYTES_PER_SKIPPED_CALL;
  // The next snapshot reports a state that cannot be encoded.
  if (before === undefined) return copyQueryResult(read(state.root));
  const result = copyQueryResult(read(copy!.root));
  if (encode(copy!)?.equals(before) !== true) throw changedStateError(record);
  return result;
}

function changedStateError(record: QueryRecord): EngineError {
  record.checksLeft = Number.POSITIVE_INFINITY;
  const reason = "a query must not change the state, so its change was discarded. Use toSorted() instead of sort(), for example";
  return invalidArgument("read", reason);
}

function copyQueryResult<T>(result: T): T {
  try {
    return copyValue(result);
  } catch (error) {
    if (types.isPromise(result)) result.catch(() => {}); // The error below is the one that matters.
    throw invalidArgument("read", `its result cannot be returned: ${messageOf(error)}`);
  }
}
