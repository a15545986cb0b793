/**
 * Assigns sequence numbers to a remote client's writes, so that the cluster applies each only once,
 * however often and wherever it is retried (core/kv/state/session-table.ts, thesis 6.3). Unlike a
 * node's session, it makes a write wait for its number, because a client cannot see a write's
 * outcome in the log.
 */
import { CLIENT_SESSION } from "../../api/remote/protocol.ts";
import { writeBatchSession } from "../../core/batch.ts";
import { CommandBatch } from "../../core/kv/commands/command.ts";
import { CLIENT_SESSION_PLACE } from "../../core/kv/limits.ts";
import { ResultReader } from "../../core/kv/results/result.ts";
import type { Clock } from "../../host/clock.ts";
import type { OwnWrite } from "../../node/context/internal-write.ts";
import { momentOf } from "../../node/data/lease-deadline.ts";

/** Retry interval if the cluster's session table is full. */
const REFUSED_MS = 10_000;

type PackedWrite = Pick<OwnWrite, "record" | "commands">;

/** The sequence numbers of one write. */
export interface WriteNumbers {
  readonly first: number;
  readonly givenAt: number;
}

export class ClientSession {
  readonly #clock: Clock;
  #id: { readonly high: number; readonly low: number } | undefined;
  #next = 1;
  /** Writes that a caller is waiting for, in sequence order. */
  readonly #unsettled = new Set<WriteNumbers>();
  /** Until when the last known session state (open, or refused for lack of capacity) is valid. */
  #knownUntil = Number.NEGATIVE_INFINITY;
  #askedAt = 0;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /**
   * Stamps the record with the next sequence numbers. "closed": a session must be opened first.
   * "full": earlier writes must settle first. "refused": the write must be sent without
   * deduplication.
   */
  number({ record, commands }: PackedWrite): WriteNumbers | "closed" | "full" | "refused" {
    const now = this.#now();
    if (now >= this.#knownUntil) return "closed";
    if (this.#id === undefined) return "refused";
    const [oldest] = this.#unsettled;
    const acked = (oldest?.first ?? this.#next) - 1;
    if (this.#next + commands - 1 > acked + CLIENT_SESSION.window) return "full";
    writeBatchSession(record, { ...this.#id, sequence: this.#next, acked });
    const numbers = { first: this.#next, givenAt: now };
    this.#next += commands;
    this.#unsettled.add(numbers);
    return numbers;
  }

  /** Marks a write as no longer awaited. `results` is undefined if it got no response. */
  settle(numbers: WriteNumbers, results: Uint8Array | undefined): void {
    if (!this.#unsettled.delete(numbers) || results === undefined) return;
    const reader = new ResultReader(results);
    const code = reader.next() ? reader.refusal?.code : undefined;
    if (code === "sessionGone" || code === "sessionWindow") this.forget();
    else this.#knownUntil = Math.max(this.#knownUntil, numbers.givenAt + CLIENT_SESSION.lifeMs / 2);
  }

  /** Removes the sequence numbers from a write that was rejected as a whole, so that it can get new ones. */
  unnumber({ record }: PackedWrite, numbers: WriteNumbers): void {
    this.#unsettled.delete(numbers);
    writeBatchSession(record, undefined);
  }

  /** Returns the write that opens a session. Its results must be passed to onOpened(). */
  opening(): PackedWrite {
    this.forget();
    this.#askedAt = this.#now();
    const batch = new CommandBatch(256);
    // A no-op, since no session has this ID. It only shifts the next command to the batch position
    // that identifies client sessions.
    batch.closeSession({ high: 0, low: CLIENT_SESSION_PLACE });
    batch.openSession(CLIENT_SESSION);
    return { commands: batch.count, record: batch.finish() };
  }

  /** Returns false if the cluster has no capacity for the session. */
  onOpened(results: Uint8Array): boolean {
    const reader = new ResultReader(results);
    this.#id = reader.next() && reader.next() ? reader.session : undefined;
    this.#knownUntil = this.#id === undefined ? this.#now() + REFUSED_MS : this.#askedAt + CLIENT_SESSION.lifeMs / 2;
    return this.#id !== undefined;
  }

  /**
   * Returns the write that closes the session and frees its capacity, or undefined if there is no
   * session.
   */
  closing(): PackedWrite | undefined {
    if (this.#id === undefined) return undefined;
    const batch = new CommandBatch(256);
    batch.closeSession(this.#id);
    this.forget();
    return { commands: batch.count, record: batch.finish() };
  }

  /** Forces a new session for the next write. Writes that already have sequence numbers keep them. */
  forget(): void {
    this.#id = undefined;
    this.#next = 1;
    this.#unsettled.clear();
    this.#knownUntil = Number.NEGATIVE_INFINITY;
  }

  /** Includes time during which this machine was suspended, because the session keeps aging. */
  #now(): number {
    return momentOf(this.#clock).elapsed;
  }
}
