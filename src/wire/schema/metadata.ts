/**
 * Request metadata for Maintenance.Status. With "true", a member that has not caught up since it
 * started responds immediately and omits its revision, so that operators can diagnose a quorum
 * loss.
 */
export const LOCAL_STATUS_HEADER = "d-engine-local-status";
