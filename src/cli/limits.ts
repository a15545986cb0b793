/** The limits and timeouts that several files of src/cli share. */

/** Maximum number of locks, schedules or queues that a command lists. It is the most that one call returns. */
export const CLI_LISTING_MAX = 10_000;
/** Default of --ttl for `lock` and `elect`: how long after the process dies another can take over. */
export const CLI_LEASE_TTL_SECONDS_DEFAULT = 10;
