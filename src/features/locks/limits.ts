/** The limits and timeouts that several files of this feature share. */

/** Number of keys fetched per read of a lock's queue. A client whose waiters are further back does not watch the whole queue. */
export const LOCK_QUEUE_PAGE_KEYS = 16;
