/**
 * Revisions pinned by local callers' scans. A scan reads all its pages at one revision, whose
 * history must not be freed in the meantime. An idle scan loses its pin after a minute.
 */
import { assert } from "../../core/assert.ts";
import { SCANS_MAX } from "../../core/limits.ts";
import type { UserQuota } from "../../core/kv/auth/user-quota.ts";
import { overLimitError } from "../../errors.ts";
import { RETRY_AFTER_RESOURCE_MS } from "../../host/limits.ts";
import type { CallId } from "../../protocol/messages.ts";
import { userQuotaError } from "../../protocol/user-quota-error.ts";
import { expireDue } from "../context/node-component.ts";
import type { Pin } from "../../core/kv/table/pins.ts";

/**
 * Idle time after which a scan loses its pin, so that an abandoned scan does not retain history. It
 * ends with COMPACTED if its revision is then freed.
 */
const SCAN_PIN_IDLE_MS = 60_000;

interface ScanPin {
  readonly pin: Pin;
  readonly principal: string | undefined;
  /** When it is released, unless the scan requests another page. */
  deadline: number;
}

/** One per node. A scan is identified by the call that started it. */
export class ScanPins {
  /** Oldest first. */
  readonly #pins = new Map<CallId, ScanPin>();
  readonly #countByPrincipal = new Map<string, number>();

  get count(): number {
    return this.#pins.size;
  }

  has(scan: CallId): boolean {
    return this.#pins.has(scan);
  }

  /** Records that the scan requested another page. */
  touch(scan: CallId, now: number): void {
    const entry = this.#pins.get(scan);
    if (entry !== undefined) entry.deadline = now + SCAN_PIN_IDLE_MS;
  }

  /**
   * Pins a revision for a new scan, and returns the time at which the pin expires if the scan stays
   * idle. Throws OVERLOADED if SCANS_MAX scans are open or the user's `quota` is exhausted.
   * `createPin` returns undefined if the revision cannot be pinned.
   */
  acquire(scan: CallId, createPin: () => Pin | undefined, now: number, quota?: UserQuota): number {
    const count = quota === undefined ? 0 : (this.#countByPrincipal.get(quota.owner) ?? 0);
    if (quota !== undefined && count >= quota.max) throw userQuotaError("scans", quota.max);
    if (this.#pins.size >= SCANS_MAX)
      throw overLimitError(`too many scans on this node (limit ${SCANS_MAX})`, "scans", SCANS_MAX, RETRY_AFTER_RESOURCE_MS);
    const deadline = now + SCAN_PIN_IDLE_MS;
    const acquired = createPin();
    if (acquired !== undefined) this.#pins.set(scan, { pin: acquired, principal: quota?.owner, deadline });
    if (acquired !== undefined && quota !== undefined) this.#countByPrincipal.set(quota.owner, count + 1);
    return deadline;
  }

  release(scan: CallId): void {
    const entry = this.#pins.get(scan);
    entry?.pin.release();
    this.#pins.delete(scan);
    if (entry?.principal === undefined) return;
    const remaining = this.#countByPrincipal.get(entry.principal)! - 1;
    assert(remaining >= 0, "each of a user's scans is counted");
    if (remaining === 0) this.#countByPrincipal.delete(entry.principal);
    else this.#countByPrincipal.set(entry.principal, remaining);
  }

  releaseAll(): void {
    for (const scan of [...this.#pins.keys()]) this.release(scan);
  }

  /** Releases the oldest pin at or below a revision, so that its scan ends with COMPACTED. Returns false if there is none. */
  releaseOldest(revision: number): boolean {
    const oldest = [...this.#pins].find(([, { pin }]) => pin.revision <= revision)?.[0];
    if (oldest !== undefined) this.release(oldest);
    return oldest !== undefined;
  }

  /** Releases the pins of idle scans. Returns the next deadline. */
  expire(now: number): number {
    return expireDue(this.#pins, now, (scan) => this.release(scan));
  }
}
