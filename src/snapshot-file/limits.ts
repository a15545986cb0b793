/** The limits of reading and writing etcd's snapshot format. */

/** The page size of the files that are written, which is that of etcd on Linux. */
export const BBOLT_PAGE_BYTES = 4_096;
/** The range of page sizes that are read. bbolt uses the memory page size of the machine that created the file. */
export const BBOLT_PAGE_BYTES_MIN = 1_024;
export const BBOLT_PAGE_BYTES_MAX = 65_536;
/** Maximum size of a page with its overflow. bbolt does not split a leaf of four entries, each of which may have 16 MiB. */
export const BBOLT_NODE_BYTES_MAX: number = 128 << 20;
/** Maximum depth of a tree. Every branch has at least two children, so no file within the size limit is deeper. */
export const BBOLT_DEPTH_MAX = 32;
/** Maximum size of a file, which is the address space of the table that it is loaded into. */
export const BBOLT_FILE_BYTES_MAX: number = 2 ** 35;
/** A stream of up to this size is read into memory. A longer one is spooled to a temporary file. */
export const SPOOL_MEMORY_BYTES_MAX: number = 32 << 20;
/** Bytes read between two yields to the event loop, which is a few milliseconds of work. */
export const SNAPSHOT_READ_STEP_BYTES: number = 512 << 10;
/** Entries that the writer visits per slice while it plans the file, which is less than a millisecond of work. */
export const SNAPSHOT_PLAN_STEP_ENTRIES = 4_096;
/** Size of the values into which the extra bucket's byte strings are split. */
export const EXTRA_CHUNK_BYTES = 65_536;
/** etcd's maximum lease TTL. A longer one would overflow Go's time.Duration. */
export const ETCD_LEASE_TTL_SECONDS_MAX = 9_000_000_000;
/** Maximum number of warnings that are reported for one file. */
export const SNAPSHOT_WARNINGS_MAX = 20;
/** Bytes read from etcd's WAL. `etcdutl snapshot restore` writes a few hundred per member. */
export const ETCD_WAL_READ_BYTES: number = 1 << 20;

/** Bytes of a description that are parsed. A valid one has about 150. */
export const SNAPSHOT_DESCRIPTION_BYTES_MAX = 65_536;
