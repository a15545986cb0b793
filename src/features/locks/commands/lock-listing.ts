/** The listing of locks, which a node serves, and which a client emulates against etcd. Locks have no commands of their own. */
import { RESERVED_SEGMENT } from "../../../core/feature-keys.ts";

/** With `isExact`, lists only the lock whose keys start with `start`. */
export interface LocksQuery {
  readonly kind: "locks";
  readonly isExact: boolean;
}

export interface ListedCandidate {
  /** The key, without the lock's prefix. */
  readonly suffix: string;
  readonly lease: string;
  readonly token: number;
  /** Truncated. */
  readonly value: string;
  /** The timestamp of `token`. */
  readonly queuedAtMs?: number | undefined;
  /** The value of its stamp (core/feature-keys.ts). */
  readonly stamp?: string | undefined;
  readonly isDraining: boolean;
}

export interface ListedLock {
  /** The name with a slash. */
  readonly prefix: string;
  /** The oldest of `count`. */
  readonly candidates: readonly ListedCandidate[];
  readonly count: number;
}

/** Returns false for the replicas of distributions, whose keys are also named after their leases. */
export function isLockPrefix(prefix: string): boolean {
  return !prefix.includes(`${RESERVED_SEGMENT}distributions/`);
}
