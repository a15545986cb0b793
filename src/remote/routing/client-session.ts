/**
 * Numbers the writes of a remote client, so that the members apply each once, however often and
 * wherever it is sent (core/kv/state/session-table.ts, thesis 6.3). Unlike the session of a node,
 * it makes a write wait for its number: a client cannot see in the log what has become of a write.
 */
import { CLIENT_SESSION } from "../../api/remote/protocol.ts";
import { writeBatchSession } from "../../core/batch.ts";
import { CommandBatch } from "../../core/kv/commands/command.ts";
import { CLIENT_SESSION_PLACE } from "../../core/kv/limits.ts";
import { ResultReader } from "../../core/kv/results/result.ts";
import type { Clock } from "../../host/clock.ts";
import type { OwnWrite } from "../../node/context/replicated-state.ts";
import { momentOf } from "../../node/data/lease-deadline.ts";

/** If the cluster has no room for another session, it is asked again after this time. */
const REFUSED_MS = 10_000;

type PackedWrite = Pick<OwnWrite, "record" | "commands">;

/** The numbers of one write. */
export interface WriteNumbers {
  readonly first: number;
  readonly givenAt: number;
}

export class ClientSession {
  readonly #clock: Clock;
  #id: { readonly high: number; readonly low: number } | undefined;
  #next = 1;
  /** The writes that somebody waits for, in the order of their numbers. */
  readonly #unsettled = new Set<WriteNumbers>();
  /** Until then the last answer about the session holds: that it is open, or that there is no room. */
  #knownUntil = Number.NEGATIVE_INFINITY;
  #askedAt = 0;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /**
   * Writes the next numbers into the record. "closed": a session must be opened first. "full":
   * earlier writes must be settled first. "refused": the write has to go without numbers.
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

  /** Nobody waits for this write any more. `results` is undefined if it was not answered. */
  settle(numbers: WriteNumbers, results: Uint8Array | undefined): void {
    if (!this.#unsettled.delete(numbers) || results === undefined) return;
    const reader = new ResultReader(results);
    const code = reader.next() ? reader.refusal?.code : undefined;
    if (code === "sessionGone" || code === "sessionWindow") this.forget();
    else this.#knownUntil = Math.max(this.#knownUntil, numbers.givenAt + CLIENT_SESSION.lifeMs / 2);
  }

  /** Takes the numbers out of a write that was refused as a whole. It may get new ones. */
  unnumber({ record }: PackedWrite, numbers: WriteNumbers): void {
    this.#unsettled.delete(numbers);
    writeBatchSession(record, undefined);
  }

  /** Returns the write that opens a session. Its results must be passed to onOpened(). */
  opening(): PackedWrite {
    this.forget();
    this.#askedAt = this.#now();
    const batch = new CommandBatch(256);
    // No session has this id. The command only moves the next one to the place for clients.
    batch.closeSession({ high: 0, low: CLIENT_SESSION_PLACE });
    batch.openSession(CLIENT_SESSION);
    return { commands: batch.count, record: batch.finish() };
  }

  /** Returns false if the cluster has no room for the session. */
  onOpened(results: Uint8Array): boolean {
    const reader = new ResultReader(results);
    this.#id = reader.next() && reader.next() ? reader.session : undefined;
    this.#knownUntil = this.#id === undefined ? this.#now() + REFUSED_MS : this.#askedAt + CLIENT_SESSION.lifeMs / 2;
    return this.#id !== undefined;
  }

  /** Returns the write that frees the session's room in the cluster, or undefined if there is none. */
  closing(): PackedWrite | undefined {
    if (this.#id === undefined) return undefined;
    const batch = new CommandBatch(256);
    batch.closeSession(this.#id);
    this.forget();
    return { commands: batch.count, record: batch.finish() };
  }

  /** The next write needs a new session. Writes that have numbers keep them. */
  forget(): void {
    this.#id = undefined;
    this.#next = 1;
    this.#unsettled.clear();
    this.#knownUntil = Number.NEGATIVE_INFINITY;
  }

  /** A session also ages while this machine is suspended. */
  #now(): number {
    return momentOf(this.#clock).elapsed;
  }
}
