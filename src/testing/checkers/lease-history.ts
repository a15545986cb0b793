/**
 * Records what the holders of leases do in a simulation, and checks it. The checks run when the
 * first member applies a change:
 *
 *   - A lease never expires early. Its time to live counts from the call of the last renewal that
 *     was answered.
 *   - When the members end a lease, its holder does not rely on it any more.
 *   - All keys of a lease are deleted at one revision. A lease is revoked only if somebody has
 *     asked for it.
 *
 * Some plans have only faults whose delay is known. Then a lease that nobody renews must also end
 * in time, and a lease that is kept alive must not end. Each key begins with the label of its
 * lease, and labels are unique.
 */
import type { Lease } from "../../client/lease.ts";
import { CheckFailure, type DataChange, type DataModel } from "./history.ts";
import type { SimProcess } from "../simulated/sim-process.ts";

export const LEASE_PREFIX = "lease/";

export interface LeaseRecord {
  readonly label: string;
  readonly ttlMs: number;
  readonly isKept: boolean;
  readonly process: SimProcess;
  /** The times at which the grant was called and answered. */
  readonly calledAt: number;
  answeredAt: number | undefined;
  held: Lease | undefined;
  /** The call times of renewals by hand that have succeeded. */
  readonly renewals: number[];
  /** It is true if a renewal got no answer. Then it is not known how long the lease lives. */
  isRenewedPerhaps: boolean;
  revokeCalledAt: number | undefined;
  /** The time at which the first put of one of its keys was answered. */
  attachedAt: number | undefined;
  isAbandoned: boolean;
  endedAt: number | undefined;
}

/** The promises about leases that a plan of faults leaves intact, in addition to safety. */
export interface LeasePromises {
  /** The most time that a lease without renewals may live beyond its time to live. */
  readonly lateMsMax: number | undefined;
  /** If this is true, a lease that is kept alive must not end. */
  readonly keptLive: boolean;
}

/** Clocks are rounded to whole milliseconds in two places. */
const ROUNDING_MS = 3;

export class LeaseHistory {
  readonly records: LeaseRecord[] = [];
  readonly #byLabel = new Map<string, LeaseRecord>();
  readonly #model: DataModel;
  /** The greatest difference between the rates of any two clocks, as a share. */
  readonly #drift: number;
  readonly #promises: LeasePromises;

  constructor(options: { readonly model: DataModel; readonly clockDrift: number; readonly promises: LeasePromises }) {
    this.#model = options.model;
    // Both clocks can be off by `clockDrift`, in opposite directions.
    this.#drift = 2 * options.clockDrift + options.clockDrift ** 2;
    this.#promises = options.promises;
  }

  add(record: LeaseRecord): void {
    this.records.push(record);
    this.#byLabel.set(record.label, record);
  }

  /** Runs when the first member has applied a change. `now` is the virtual time. */
  onChange(change: DataChange, now: number): void {
    for (const event of change.events) {
      if (event.kind !== "delete" || event.cause === "request" || !event.key.startsWith(LEASE_PREFIX)) continue;
      const record = this.#byLabel.get(labelOf(event.key));
      if (record === undefined || record.endedAt === now) continue;
      if (record.endedAt !== undefined) this.#fail(record, `ended twice, at ${record.endedAt} and at ${now}`);
      record.endedAt = now;
      this.#onEnd(record, event.cause, change.revision);
    }
  }

  #onEnd(record: LeaseRecord, cause: "expiry" | "revocation" | undefined, revision: number): void {
    const left = this.#model.range(`${record.label}/`, revision);
    if (left.length > 0) this.#fail(record, `ended at revision ${revision}, but ${left[0]?.key} is still there`);
    if (cause === "revocation") {
      if (record.revokeCalledAt === undefined) this.#fail(record, `was revoked at revision ${revision}, and nobody asked for it`);
    } else {
      this.#checkNotEarly(record);
      const isHeld =
        record.held !== undefined && !record.isAbandoned && record.revokeCalledAt === undefined && record.process.alive;
      if (this.#promises.keptLive && record.isKept && isHeld)
        this.#fail(record, `expired at revision ${revision} though it was kept`);
    }
    const { held, process } = record;
    if (held === undefined || !process.alive) return;
    const remainingMs = held.remainingMs();
    if (remainingMs > 0)
      this.#fail(record, `ended at revision ${revision} while its holder relied on it for another ${remainingMs} ms`);
  }

  #checkNotEarly(record: LeaseRecord): void {
    const { endedAt, revokeCalledAt, ttlMs, calledAt, answeredAt, renewals } = record;
    if (endedAt === undefined || revokeCalledAt !== undefined) return;
    const calls = answeredAt === undefined ? renewals : [calledAt, ...renewals];
    for (const call of calls) {
      const earliest = call + ttlMs / (1 + this.#drift) - ROUNDING_MS;
      if (endedAt < earliest)
        this.#fail(record, `ended at ${endedAt}, ${earliest - endedAt} ms before its time after the call at ${call}`);
    }
  }

  /** Runs at the end of the simulation, when all answers have come. */
  finish(now: number): void {
    for (const record of this.records) {
      this.#checkNotEarly(record);
      this.#checkNotLate(record, now);
    }
  }

  #checkNotLate(record: LeaseRecord, now: number): void {
    const { lateMsMax } = this.#promises;
    const { answeredAt, attachedAt, isKept, revokeCalledAt, renewals, isRenewedPerhaps, ttlMs } = record;
    if (lateMsMax === undefined || isKept || isRenewedPerhaps) return;
    if (answeredAt === undefined || attachedAt === undefined || revokeCalledAt !== undefined) return;
    const last = Math.max(answeredAt, ...renewals.map((call) => call + lateMsMax));
    const latest = last + ttlMs * (1 + this.#drift) + lateMsMax;
    const endedAt = record.endedAt ?? now;
    if (endedAt > latest)
      this.#fail(record, `lived until ${endedAt}, ${endedAt - latest} ms beyond its time and what is allowed`);
  }

  #fail(record: LeaseRecord, finding: string): never {
    const { held, process, ...told } = record;
    throw new CheckFailure(
      "leases",
      `${record.label} (${held?.id ?? "no id"} on ${process.machine.name}) ${finding}\n  ${JSON.stringify(told)}`,
    );
  }
}

function labelOf(key: string): string {
  return key.slice(0, key.lastIndexOf("/"));
}
