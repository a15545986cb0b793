/** The limits and timeouts that several files of src/remote share. */

/** Keys per page of a scan or watch reset, because etcd limits a page by key count and not by size. */
export const ETCD_PAGE_KEYS = 500;
/** Maximum size of one response that a remote client accepts. */
export const REMOTE_RESPONSE_BYTES_MAX: number = 128 << 20;
/** How long close() waits for responses to in-flight calls. It counts toward CLOSE_TIMEOUT_MS_DEFAULT. */
export const REMOTE_CLOSE_DRAIN_MS = 1_000;
