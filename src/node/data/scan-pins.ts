/**
 * The revisions that scans of this node's callers have pinned. A scan reads all its pages as of
 * one revision, so that history must not be freed meanwhile. A scan that nobody reads loses its
 * pin after a minute.
 */
import { SCANS_MAX } from "../../core/kv/table/pins.ts";
import type { UserQuota } from "../../core/kv/accounts/user-quota.ts";
import type { Pin } from "../../core/kv/machine/machine.ts";
import { EngineError } from "../../errors.ts";
import type { CallId } from "../context/boundary.ts";
import { userQuotaError } from "../context/user-quota-error.ts";

/**
 * A scan that was not read for this long loses its pin. It ends with COMPACTED if its revision is
 * freed then.
 */
const SCAN_IDLE_MS = 60_000;

interface ScanPin {
  readonly pin: Pin;
  readonly owner: string | undefined;
  usedAt: number;
}

/** Each node has one. A scan has the id of the call that has begun it. */
export class ScanPins {
  /** The pins, the oldest first. */
  readonly #pins = new Map<CallId, ScanPin>();
  readonly #counts = new Map<string, number>();

  get count(): number {
    return this.#pins.size;
  }

  has(scan: CallId): boolean {
    return this.#pins.has(scan);
  }

  /** Notes that the scan asks for another page. */
  touch(scan: CallId, now: number): void {
    const held = this.#pins.get(scan);
    if (held !== undefined) held.usedAt = now;
  }

  /**
   * Pins a revision for a new scan. Returns when the scan loses the pin if nobody reads it. Throws
   * OVERLOADED if there are SCANS_MAX scans, or if the user's `quota` is used up. `pin` returns undefined if the revision cannot be
   * pinned.
   */
  hold(scan: CallId, pin: () => Pin | undefined, now: number, quota?: UserQuota): number {
    const count = quota === undefined ? 0 : (this.#counts.get(quota.owner) ?? 0);
    if (quota !== undefined && count >= quota.max) throw userQuotaError("scans", quota.max);
    if (this.#pins.size >= SCANS_MAX) {
      throw new EngineError("OVERLOADED", `this node already serves ${SCANS_MAX} scans`, {
        limit: "scans",
        max: SCANS_MAX,
        retryAfterMs: 1_000,
      });
    }
    const held = pin();
    if (held !== undefined) this.#pins.set(scan, { pin: held, owner: quota?.owner, usedAt: now });
    if (held !== undefined && quota !== undefined) this.#counts.set(quota.owner, count + 1);
    return now + SCAN_IDLE_MS;
  }

  release(scan: CallId): void {
    const held = this.#pins.get(scan);
    held?.pin.release();
    this.#pins.delete(scan);
    if (held?.owner === undefined) return;
    const left = this.#counts.get(held.owner)! - 1;
    if (left === 0) this.#counts.delete(held.owner);
    else this.#counts.set(held.owner, left);
  }

  releaseAll(): void {
    for (const scan of [...this.#pins.keys()]) this.release(scan);
  }

  /** Releases the oldest pin. Its scan ends with COMPACTED. Returns false if there is none. */
  releaseOldest(): boolean {
    for (const scan of this.#pins.keys()) {
      this.release(scan);
      return true;
    }
    return false;
  }

  /** Releases the pins of scans that nobody reads. Returns when it must be called next. */
  expire(now: number): number {
    let next = Number.POSITIVE_INFINITY;
    for (const [scan, { usedAt }] of this.#pins) {
      const idleAt = usedAt + SCAN_IDLE_MS;
      if (idleAt <= now) this.release(scan);
      else next = Math.min(next, idleAt);
    }
    return next;
  }
}
