/** The defaults, intervals and shared limits of src/postgres. */

// connection-pool.ts
/** First delay after a failure to connect, while another connection works. Some providers block repeated failed logins. */
export const POSTGRES_RECONNECT_MS_MIN = 1_000;
