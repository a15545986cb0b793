/** The limits and timeouts that several files of src/sharing share. */

/** How often Engine.open checks whether that process is done. */
export const HOST_POLL_MS = 10;
