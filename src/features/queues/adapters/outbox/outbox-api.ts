/** Public types for the transactional outbox. docs/guides/outbox.md is the guide. */
import type { BackgroundOptions, BackgroundWork } from "../../../../client/background-work.ts";
import type { PostgresConnection } from "../../../../postgres/connection.ts";
import type { AddOptions, Queue } from "../../api.ts";

/** `onError` also receives each rejection that holds rows back, with the `jobId` of the first. */
export interface OutboxOptions extends BackgroundOptions {
  /** A URL, a `Pool` of `pg` or an instance of postgres.js, whose settings are used for the engine's own connections. */
  readonly database: string | PostgresConnection;
  /** Each database of a cluster needs its own name, and so does each cluster of a database. Defaults to "default". */
  readonly name?: string | undefined;
  /** The schema of the outbox's table. Defaults to the URL's parameter of this name, or "d_engine". */
  readonly tableSchema?: string | undefined;
}

/** A client of `pg` after BEGIN, or what postgres.js, Drizzle, Knex, Kysely or Prisma passes to the callback of a transaction. */
export type OutboxTransaction =
  | PostgresConnection
  | { readonly rollback: unknown; readonly execute: unknown }
  | { readonly raw: unknown }
  | { readonly executeQuery: unknown }
  | { readonly $queryRawUnsafe: unknown };

export interface OutboxBacklog {
  /** The number of committed rows that are not jobs yet. */
  readonly rows: number;
  /** How many of those were rejected, or wait behind one of their group that was. */
  readonly heldRows: number;
  /** The age of the oldest, by the database's clock, or 0. */
  readonly lagMs: number;
}

/** It is "running" on the one replica that polls for the others' rows, and "waiting" on those. All of them can add jobs. */
export interface Outbox extends BackgroundWork {
  /**
   * Inserts a row, which becomes exactly one job if the transaction commits. It does not wait for the cluster. The job does not
   * exist until it is relayed, which is also when its `delayMs` starts, and when its `id` and keys deduplicate.
   *
   * Rejects with INVALID_VALUE or INVALID_ARGUMENT like Queue.add(), and with INVALID_ARGUMENT outside of an open transaction.
   * None of these aborts the transaction. The driver's errors pass through unchanged.
   */
  add<In, Out, Result>(
    transaction: OutboxTransaction,
    queue: Queue<In, Out, Result>,
    data: Parameters<Queue<In>["add"]>[0],
    options?: AddOptions,
  ): Promise<{ readonly id: string }>;
  /** Reads the table. */
  getBacklog(): Promise<OutboxBacklog>;
}
