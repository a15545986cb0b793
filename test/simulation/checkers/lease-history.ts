/**
 * Records and checks what lease holders do in a simulation. The checks run when the first member
 * applies a change:
 *
 *   - A lease never expires early. Its TTL counts from the call of the last acknowledged renewal.
 *   - By the time the members end a lease, its holder no longer relies on it.
 *   - All keys of a lease are deleted at one revision. A lease is revoked only on request.
 *
 * Some plans have only faults with a bounded delay. Then an unrenewed lease must also expire on
 * time, and a kept-alive lease must not expire. A restart extends a lease as docs/concepts.md#leases
 * describes. Each key starts with its lease's unique label.
 */
import type { Lease } from "../../../src/client/lease.ts";
import { CheckFailure, type DataChange, type DataModel } from "./history.ts";
import type { FaultyProcess } from "../../../src/testing/test/faulty-process.ts";

export const LEASE_PREFIX = "lease/";

export interface LeaseRecord {
  readonly label: string;
  readonly ttlMs: number;
  readonly isKeptAlive: boolean;
  readonly process: FaultyProcess;
  /** When the grant was called and when it returned. */
  readonly calledAt: number;
  respondedAt: number | undefined;
  lease: Lease | undefined;
  /** Call times of successful manual renewals. */
  readonly renewals: number[];
  /** Whether a renewal got no response, which leaves the lease's lifetime unknown. */
  hasIndeterminateRenewal: boolean;
  revokeCalledAt: number | undefined;
  /** When the first put of one of its keys was acknowledged. */
  attachedAt: number | undefined;
  isAbandoned: boolean;
  endedAt: number | undefined;
}

/** The lease guarantees, beyond safety, that a fault plan leaves intact. */
export interface LeaseGuarantees {
  /** How long an unrenewed lease may outlive its TTL and the extensions for restarts. */
  readonly maxLateMs: number | undefined;
  /** Whether a kept-alive lease must never expire. */
  readonly keepAliveHolds: boolean;
}

/** Clocks are rounded to whole milliseconds in two places. */
const ROUNDING_MS = 3;
/** An outage counts against a lease for up to this share of its TTL. */
const OUTAGE_TTL_SHARE = 0.1;

export class LeaseHistory {
  readonly records: LeaseRecord[] = [];
  readonly #byLabel = new Map<string, LeaseRecord>();
  readonly #model: DataModel;
  /** The maximum relative difference between the rates of any two clocks. */
  readonly #drift: number;
  readonly #guarantees: LeaseGuarantees;
  /** Each lasts from the last change or start to the next start. */
  readonly #outages: { readonly startedAt: number; readonly endedAt: number }[] = [];
  #lastActiveAt = 0;

  constructor(options: { readonly model: DataModel; readonly clockDrift: number; readonly guarantees: LeaseGuarantees }) {
    this.#model = options.model;
    // Both clocks can be off by `clockDrift`, in opposite directions.
    this.#drift = 2 * options.clockDrift + options.clockDrift ** 2;
    this.#guarantees = options.guarantees;
  }

  add(record: LeaseRecord): void {
    this.records.push(record);
    this.#byLabel.set(record.label, record);
  }

  /** Runs when the only member has started. */
  onStart(now: number): void {
    this.#outages.push({ startedAt: this.#lastActiveAt, endedAt: now });
    this.#lastActiveAt = now;
  }

  /** Runs when the first member has applied a change. `now` is the virtual time. */
  onChange(change: DataChange, now: number): void {
    this.#lastActiveAt = now;
    for (const event of change.events) {
      if (event.kind !== "delete" || event.cause === "request" || !event.key.startsWith(LEASE_PREFIX)) continue;
      const record = this.#byLabel.get(parseLabel(event.key));
      if (record === undefined || record.endedAt === now) continue;
      if (record.endedAt !== undefined) this.#fail(record, `ended twice, at ${record.endedAt} and at ${now}`);
      record.endedAt = now;
      this.#onEnd(record, event.cause, change.revision);
    }
  }

  #onEnd(record: LeaseRecord, cause: "expiry" | "revocation" | undefined, revision: number): void {
    const remaining = this.#model.range(`${record.label}/`, revision);
    if (remaining.length > 0) this.#fail(record, `ended at revision ${revision}, but ${remaining[0]?.key} still exists`);
    if (cause === "revocation") {
      if (record.revokeCalledAt === undefined) this.#fail(record, `was revoked at revision ${revision} without a revoke request`);
    } else {
      this.#checkNotEarly(record);
      const isHeld =
        record.lease !== undefined && !record.isAbandoned && record.revokeCalledAt === undefined && record.process.alive;
      if (this.#guarantees.keepAliveHolds && record.isKeptAlive && isHeld)
        this.#fail(record, `expired at revision ${revision} although it was kept alive`);
    }
    const { lease, process } = record;
    if (lease === undefined || !process.alive) return;
    const remainingMs = lease.remainingMs();
    if (remainingMs > 0)
      this.#fail(record, `ended at revision ${revision} while its holder relied on it for another ${remainingMs} ms`);
  }

  #checkNotEarly(record: LeaseRecord): void {
    const { endedAt, revokeCalledAt, ttlMs, calledAt, respondedAt, renewals } = record;
    if (endedAt === undefined || revokeCalledAt !== undefined) return;
    const calls = respondedAt === undefined ? renewals : [calledAt, ...renewals];
    for (const call of calls) {
      const earliest = call + ttlMs / (1 + this.#drift) - ROUNDING_MS;
      if (endedAt < earliest)
        this.#fail(
          record,
          `ended at ${endedAt}, ${earliest - endedAt} ms before its TTL elapsed, counting from the call at ${call}`,
        );
    }
  }

  /** Runs at the end of the simulation, when all responses have arrived. */
  finish(now: number): void {
    for (const record of this.records) {
      this.#checkNotEarly(record);
      this.#checkNotLate(record, now);
    }
  }

  #checkNotLate(record: LeaseRecord, now: number): void {
    const { maxLateMs } = this.#guarantees;
    const { respondedAt, attachedAt, isKeptAlive, revokeCalledAt, renewals, hasIndeterminateRenewal, ttlMs } = record;
    if (maxLateMs === undefined || isKeptAlive || hasIndeterminateRenewal) return;
    if (respondedAt === undefined || attachedAt === undefined || revokeCalledAt !== undefined) return;
    const last = Math.max(respondedAt, ...renewals.map((call) => call + maxLateMs));
    const renewedAt = Math.max(record.calledAt, ...renewals);
    let latest = last + ttlMs * (1 + this.#drift) + maxLateMs;
    for (const outage of this.#outages)
      if (outage.endedAt > renewedAt && outage.startedAt < latest)
        latest += Math.max(0, outage.endedAt - outage.startedAt - ttlMs * OUTAGE_TTL_SHARE);
    const endedAt = record.endedAt ?? now;
    if (endedAt > latest)
      this.#fail(record, `lived until ${endedAt}, ${endedAt - latest} ms longer than its TTL and tolerance allow`);
  }

  #fail(record: LeaseRecord, finding: string): never {
    const { lease, process, ...details } = record;
    throw new CheckFailure(
      "leases",
      `${record.label} (${lease?.id ?? "no id"} on ${process.machine.name}) ${finding}\n  ${JSON.stringify(details)}`,
    );
  }
}

function parseLabel(key: string): string {
  return key.slice(0, key.lastIndexOf("/"));
}
