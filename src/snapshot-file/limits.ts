/** The limits of reading and writing etcd's snapshot format. */

export const BBOLT_PAGE_BYTES_MAX = 65_536;
/** Bytes read between two yields to the event loop, which is a few milliseconds of work. */
export const SNAPSHOT_READ_STEP_BYTES: number = 512 << 10;
/** Entries that the writer visits per slice while it plans the file, which is less than a millisecond of work. */
export const SNAPSHOT_PLAN_STEP_ENTRIES = 4_096;
/** etcd's maximum lease TTL. A longer one would overflow Go's time.Duration. */
export const ETCD_LEASE_TTL_SECONDS_MAX = 9_000_000_000;
