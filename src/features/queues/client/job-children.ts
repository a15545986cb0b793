/** Reads the children of a job (state/jobs/job-families.ts). */
import type { CallOptions } from "../../../client/common-types.ts";
import { checkNumber } from "../../../client/validation.ts";
import { mapKey, mapKeyToBytes } from "../../../core/bytes.ts";
import { JOB_PAGE_IDS_MAX } from "../limits.ts";
import { CHILD_STATES, type ChildState } from "../state/jobs/job-families.ts";
import { parseStoredError } from "../../../client/supervision/error-serializer.ts";
import { EngineError } from "../../../errors.ts";
import type { JobChild } from "../api.ts";
import { decodeValue, describeReference } from "./job-codec.ts";
import type { QueueContext } from "./queue-context.ts";
import type { QueueCalls } from "./queue-calls.ts";

export interface StoredChild {
  readonly reference: Uint8Array;
  /** Its result or error. Undefined if there was no space for it. */
  readonly value: Uint8Array | undefined;
}

/** Returns them in the order in which they have entered that state. `limit` may be Infinity. The counts are from the start. */
export async function readStoredChildren(
  calls: QueueCalls,
  id: Uint8Array,
  state: ChildState,
  { offset, limit, ...options }: CallOptions & { readonly offset: number; readonly limit: number },
): Promise<{ readonly children: StoredChild[]; readonly counts: Readonly<Record<ChildState, number>> }> {
  checkNumber(offset, "cursor", { min: 0 });
  const children: StoredChild[] = [];
  let counts: Readonly<Record<ChildState, number>> | undefined;
  for (let after: number | undefined; ;) {
    const slice = { offset, after, limit: Math.max(0, Math.min(limit - children.length, JOB_PAGE_IDS_MAX)) };
    const page = await calls.lookUp({ kind: "children", id: mapKey(id), state, ...slice }, options);
    for (const { reference, value } of page.children)
      children.push({ reference: mapKeyToBytes(reference), value: value === undefined ? undefined : mapKeyToBytes(value) });
    counts ??= page.counts;
    after = page.after;
    if (after === undefined || children.length >= Math.min(limit, counts[state] - offset)) return { children, counts };
  }
}

/** Implements Queue.listChildren(). */
export async function listJobChildren(
  { calls, keepsJson }: QueueContext,
  id: Uint8Array,
  options: CallOptions,
): Promise<JobChild[]> {
  // A child that ends meanwhile is found again in a later state.
  const all = new Map<string, JobChild>();
  for (const state of CHILD_STATES) {
    const { children } = await readStoredChildren(calls, id, state, { ...options, offset: 0, limit: Number.POSITIVE_INFINITY });
    for (const { reference, value } of children) {
      const child = describeReference(reference)!;
      if (value === undefined && state === "completed") throw droppedResultError(child.id);
      const stored = value && decodeValue(value, keepsJson && state === "completed")?.value;
      const error = state === "completed" || stored === undefined ? undefined : parseStoredError(stored);
      all.set(mapKey(reference), { ...child, state, result: state === "completed" ? stored : undefined, error });
    }
  }
  return [...all.values()];
}

export function droppedResultError(child: string): EngineError {
  const message = `the result of child ${child} was not kept, because the store was full: raise limits.maxDataBytes`;
  return new EngineError("NO_SPACE", message, { resource: "quota", used: 0, max: 0 });
}
