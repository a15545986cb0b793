/** Limits and timeouts of src/node. */
import { REJECTED_PEER_BACKOFF_MS } from "../transport/limits.ts";
/**
 * Maximum bytes of forwarded but unapplied batches per member, which bounds what the leader buffers
 * for it. The last batch may overshoot.
 */
export const FORWARDED_BYTES_MAX: number = 8 << 20;
/**
 * Exported snapshots, scans and corruption checks may retain as much compacted history as the current data size, and at least
 * this much if memory permits. The quota does not count it.
 */
export const PINNED_HISTORY_BYTES_MIN: number = 256 << 20;
/**
 * A restore that does not rely on the clock alone starts this far above the highest known revision and log index, so that fencing
 * tokens and lease IDs are not reused unless a billion writes were lost.
 */
export const RECOVERY_REVISION_BUMP = 1_000_000_000;
/**
 * Maximum length of an advertised client address in UTF-8 bytes. Addresses are stored in the
 * replicated configuration.
 */
export const CLIENT_ADDRESS_BYTES_MAX = 256;
/**
 * Maximum time, in election timeouts, for which a replica delays its readiness while its release has no vote. It allows for
 * several replicas that join at once.
 */
export const RELEASE_READY_WAIT_TIMEOUTS = 5;
/** Highest leadership priority. Priorities start at 0 and are sent as one byte. */
export const LEADER_PRIORITY_MAX = 100;
/** How long a peer's rejection of this member counts. It exceeds the backoff after which the peer rejects it again. */
export const PEER_REJECTION_VALID_MS: number = REJECTED_PEER_BACKOFF_MS + 1_000;
/** Retry delay after a join request gets no response. */
export const JOIN_RETRY_MS = 500;
/**
 * The window grows with the transfer rate up to this size, which bounds the memory of both sender
 * and receiver. It allows 200 MB/s at a round-trip time of 150 ms.
 */
export const SNAPSHOT_WINDOW_BYTES_MAX: number = 32 << 20;
/** Maximum number of commands per batch. Every member ignores any beyond it. */
export const OPAQUE_COMMANDS_MAX = 65_536;
/** Maximum total size of one batch's results. A result that does not fit is omitted, and its caller gets an error. */
export const OPAQUE_RESULTS_BYTES_MAX: number = 64 << 20;
/**
 * Data still counts as fitting a quota that it exceeds by this factor. Finished jobs, caches and history fill whatever space they
 * get, so the few writes of a migration with more memory would otherwise lock the application out.
 */
export const QUOTA_TOLERANCE: number = 17 / 16;
