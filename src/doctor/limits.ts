/** The thresholds of `diagnose()`. deploy/prometheus/alerts.yml uses the same ones. */

/** p99 of WAL syncs. Above the first, every write is slow; above the second, writes begin to time out under load. */
export const DOCTOR_SYNC_WARNING_MS = 100;
export const DOCTOR_SYNC_CRITICAL_MS = 1_000;
/** Leases do not depend on wall clocks, but schedules, tokens, certificates and revision timestamps do. */
export const DOCTOR_SKEW_WARNING_MS = 1_000;
/** Beyond WALL_CLOCK_SKEW_MS_MAX, the cluster stops trusting the member's clock. */
export const DOCTOR_SKEW_CRITICAL_MS = 5_000;
/** Every client connection takes a descriptor, so the traditional limit of 1,024 is soon reached. */
export const DOCTOR_OPEN_FILES_LIMIT_MIN = 4_096;
export const DOCTOR_OPEN_FILES_CRITICAL_FRACTION = 0.8;
/** A certificate that has a warning and expires this soon is critical. */
export const DOCTOR_CERTIFICATE_CRITICAL_MS: number = 3 * 86_400_000;
/** Age of the oldest write that the backup lacks. Uploads normally follow within seconds. */
export const DOCTOR_BACKUP_LAG_WARNING_MS = 600_000;
/** Above the level at which a leader compacts history early, so that history alone never causes a finding. */
export const DOCTOR_QUOTA_WARNING_FRACTION = 0.92;
/** The default election timeout. */
export const DOCTOR_EVENT_LOOP_WARNING_MS = 1_000;
