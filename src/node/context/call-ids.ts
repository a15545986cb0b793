/**
 * The ids of calls, of watches, and of leases that are kept alive. The size of an id tells to which
 * thread it belongs. So the node itself need not know of threads.
 */
import type { CallId } from "./boundary.ts";

/**
 * Each thread has so many ids. They begin at the thread's number times this. With a million batches
 * a second they last for half a year.
 */
export const ATTACHMENT_IDS: number = 2 ** 44;

/**
 * Returns the number of the thread to which an id belongs. It is 0 for the thread that has opened the
 * node. The node's own ids are negative, and have no thread.
 */
export function ownerOf(id: CallId): number {
  return id < ATTACHMENT_IDS ? 0 : Math.floor(id / ATTACHMENT_IDS);
}

/** How many threads can use one node at a time, beside the one that opened it. */
export const ATTACHMENTS_MAX = 64;
