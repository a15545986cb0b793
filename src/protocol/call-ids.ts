/**
 * IDs of calls, watches and kept-alive leases. An ID's range identifies its thread, so the node
 * itself need not know about threads.
 */
import type { CallId } from "./messages.ts";

/**
 * IDs per thread, starting at this value times the thread's number. At a million batches per second
 * they last half a year.
 */
export const CALL_IDS_PER_THREAD: number = 2 ** 44;

/**
 * Returns the number of the thread that an ID belongs to, 0 being the thread that opened the node. The
 * node's own IDs are negative and belong to no thread.
 */
export function threadOfCall(id: CallId): number {
  return id < CALL_IDS_PER_THREAD ? 0 : Math.floor(id / CALL_IDS_PER_THREAD);
}
