/**
 * Assigns sequence numbers to a remote client's writes, so that the cluster applies each only once,
 * however often and wherever it is retried (core/kv/state/session-table.ts, thesis 6.3). Unlike a
 * node's session, it makes a write wait for its number, because a client cannot see a write's
 * outcome in the log.
 */
import { assert } from "../../core/assert.ts";
import { CLIENT_SESSION } from "../../wire/remote-protocol.ts";
import { writeBatchSession } from "../../core/batch.ts";
import { CommandBatch } from "../../core/kv/commands/command.ts";
import { CLIENT_SESSION_POSITION } from "../../core/kv/limit-checks.ts";
import { ResultReader } from "../../core/kv/results/result.ts";
import type { Clock } from "../../host/time/clock.ts";
import type { InternalWrite } from "../../protocol/internal-write.ts";
import { readClocks } from "../../protocol/leases/lease-deadline.ts";
import { SESSION_OPEN_RETRY_MS } from "../limits.ts";

type PackedWrite = Pick<InternalWrite, "record" | "commands">;

/** The sequence numbers of one write. */
export interface WriteSequence {
  readonly first: number;
  readonly assignedAt: number;
}

export class ClientSession {
  readonly #clock: Clock;
  readonly #isTrusted: boolean;
  #id: { readonly high: number; readonly low: number } | undefined;
  #nextSequence = 1;
  /** Writes that a caller is waiting for, in sequence order. */
  readonly #pending = new Set<WriteSequence>();
  /** Until when the last known session state (open, or rejected for lack of capacity) is valid. */
  #validUntil = Number.NEGATIVE_INFINITY;
  #openRequestedAt = 0;

  /** A trusted session is of the kind that members open, so it may carry the commands of any user. */
  constructor(clock: Clock, isTrusted = false) {
    this.#isTrusted = isTrusted;
    this.#clock = clock;
  }

  /**
   * Stamps the record with the next sequence numbers. "closed": a session must be opened first.
   * "full": earlier writes must settle first. "rejected": the write must be sent without
   * deduplication.
   */
  assignSequence({ record, commands }: PackedWrite): WriteSequence | "closed" | "full" | "rejected" {
    const now = this.#now();
    if (now >= this.#validUntil) return "closed";
    if (this.#id === undefined) return "rejected";
    const [oldest] = this.#pending;
    const acked = (oldest?.first ?? this.#nextSequence) - 1;
    assert(acked < this.#nextSequence, "a session acknowledges only numbers that it has assigned");
    if (this.#nextSequence + commands - 1 > acked + CLIENT_SESSION.window) return "full";
    writeBatchSession(record, { high: this.#id.high, low: this.#id.low, sequence: this.#nextSequence, acked });
    const sequence = { first: this.#nextSequence, assignedAt: now };
    this.#nextSequence += commands;
    this.#pending.add(sequence);
    return sequence;
  }

  /** Marks a write as no longer awaited. `results` is undefined if it got no response. */
  settle(sequence: WriteSequence, results: Uint8Array | undefined): void {
    if (!this.#pending.delete(sequence) || results === undefined) return;
    const reader = new ResultReader(results);
    const code = reader.next() ? reader.rejection?.code : undefined;
    if (code === "sessionNotFound" || code === "sessionWindow") this.reset();
    else this.#validUntil = Math.max(this.#validUntil, sequence.assignedAt + CLIENT_SESSION.lifeMs / 2);
  }

  /** Removes the sequence numbers from a write that was rejected as a whole, so that it can get new ones. */
  clearSequence({ record }: PackedWrite, sequence: WriteSequence): void {
    this.#pending.delete(sequence);
    writeBatchSession(record, undefined);
  }

  /** Returns the write that opens a session. Its results must be passed to onOpened(). */
  createOpenWrite(): PackedWrite {
    this.reset();
    this.#openRequestedAt = this.#now();
    const batch = new CommandBatch(256);
    // A no-op, since no session has this ID. It only shifts the next command to the batch position
    // that identifies client sessions.
    if (!this.#isTrusted) batch.closeSession({ high: 0, low: CLIENT_SESSION_POSITION });
    batch.openSession(CLIENT_SESSION);
    return { commands: batch.count, record: batch.finish() };
  }

  /** Returns false if the cluster has no capacity for the session. */
  onOpened(results: Uint8Array): boolean {
    const reader = new ResultReader(results);
    this.#id = (this.#isTrusted || reader.next()) && reader.next() ? reader.session : undefined;
    this.#validUntil =
      this.#id === undefined ? this.#now() + SESSION_OPEN_RETRY_MS : this.#openRequestedAt + CLIENT_SESSION.lifeMs / 2;
    return this.#id !== undefined;
  }

  /** Closing frees the session's capacity. Returns undefined if there is no session. */
  createCloseWrite(): PackedWrite | undefined {
    if (this.#id === undefined) return undefined;
    const batch = new CommandBatch(256);
    batch.closeSession(this.#id);
    this.reset();
    return { commands: batch.count, record: batch.finish() };
  }

  /** Forces a new session for the next write. Writes that already have sequence numbers keep them. */
  reset(): void {
    this.#id = undefined;
    this.#nextSequence = 1;
    this.#pending.clear();
    this.#validUntil = Number.NEGATIVE_INFINITY;
  }

  /** Includes time during which this machine was suspended, because the session keeps aging. */
  #now(): number {
    return readClocks(this.#clock).elapsed;
  }
}
