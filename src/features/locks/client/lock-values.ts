/**
 * The value of a candidate's key. An exclusive candidate's value is just its owner. Other modes prefix the
 * owner with a marker between two NUL bytes, so clients that do not support these modes, such as etcd's, see
 * an ordinary candidate and wait for it.
 */
import type { KeyRange } from "../../../client/kv.ts";
import type { Comparison } from "../../../client/transaction.ts";
import type { LockKind } from "../api.ts";

export interface LockValue {
  readonly owner: Uint8Array;
  readonly isShared: boolean;
  readonly permits: number;
}

export function formatSharedValue(owner: string): string {
  return `\0shared\0${owner}`;
}

/** Returns comparisons that hold if the range is not empty and all of its values are those of shared candidates. */
export function allSharedComparisons(range: KeyRange): Comparison[] {
  return [
    { range, value: { greaterThan: "\0shared\0" } },
    { range, value: { lessThan: "\0shared\u0001" } },
  ];
}

export function formatPermitValue(owner: string, permits: number): string {
  return `\0permits=${permits}\0${owner}`;
}

export function parseLockValue(value: Uint8Array): LockValue {
  const end = value[0] === 0 ? value.indexOf(0, 1) : -1;
  const match = end === -1 ? null : /^(?:shared|permits=(\d+))$/.exec(Buffer.from(value.subarray(1, end)).toString("latin1"));
  if (match === null) return { owner: value, isShared: false, permits: 1 };
  return { owner: value.subarray(end + 1), isShared: match[1] === undefined, permits: Number(match[1] ?? 1) };
}

/** Returns how many candidates of a queue, given oldest first, hold the lock. */
export function countHolders(values: readonly LockValue[]): number {
  const firstWaiter = values.findIndex(({ isShared, permits }, olderCount) =>
    values[0]!.isShared ? !isShared : isShared || olderCount >= permits,
  );
  return firstWaiter < 0 ? values.length : firstWaiter;
}

/** The value of a holder's stamp (core/feature-keys.ts): the kind of lock, and when it was acquired. */
export interface LockStamp {
  readonly kind: LockKind;
  /** Milliseconds since the Unix epoch, by the holder's clock. */
  readonly at: number;
}

export function formatStamp({ kind, at }: LockStamp): string {
  return `${kind} ${Math.floor(at)}`;
}

export function parseStamp(text = ""): LockStamp | undefined {
  const match = /^(lock|election|semaphore|singleton|schedule) (\d{1,15})$/.exec(text);
  return match === null ? undefined : { kind: match[1] as LockKind, at: Number(match[2]) };
}
