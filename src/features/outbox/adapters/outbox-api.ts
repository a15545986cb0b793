/** Public types for the transactional outbox. docs/outbox.md is the guide. */
import type { BackgroundOptions, BackgroundWork } from "../../../client/background-work.ts";
import type { PostgresConnection } from "../../../postgres/connection.ts";
import type { AddOptions, Queue } from "../../queues/api.ts";

/** `onError` also receives each rejection that holds rows back, with the `jobId` of the first. */
export interface OutboxOptions extends BackgroundOptions {
  /**
   * A URL, a `Pool` of `pg` or an instance of postgres.js, whose settings are used for the engine's own connections. A test may
   * also pass an instance of PGlite, which must stay open until the outbox has closed.
   */
  readonly database: string | PostgresConnection | PgliteInstance;
  /** Each database of a cluster needs its own name. Defaults to "default". */
  readonly name?: string | undefined;
  /** The schema of its table, whatever discovery's is. Defaults to this parameter of a `database` URL, or "d_engine". */
  readonly tableSchema?: string | undefined;
}

/** An instance of `PGlite` from the package `@electric-sql/pglite`. */
export interface PgliteInstance {
  readonly execProtocol: unknown;
  readonly isInTransaction: unknown;
}

/**
 * Adapts the transaction of any other library.
 *
 * @example
 * const executor: SqlExecutor = { executeSql: async (text, values) => ({ rows: await tx.run(text, values) }) };
 * await outbox.add(executor, receipts, { order: 17 });
 */
export interface SqlExecutor {
  /**
   * Runs one statement in the transaction, and must reject once that has ended. `text` has `$1`, `$2` and so on, once each and in
   * order, and no other `$` or `?`. Each row has one text column, and may be an object or an array.
   */
  executeSql(text: string, values: string[]): PromiseLike<{ readonly rows: readonly object[] }>;
}

/**
 * A client of `pg` after BEGIN, an SqlExecutor, or what one of these passes to the callback of a transaction: postgres.js,
 * PGlite, Drizzle, Knex, Kysely, MikroORM, pg-promise, Prisma 7 or 8, Sequelize, or TypeORM, whose query runners work too.
 */
export type OutboxTransaction =
  | SqlExecutor
  | PostgresConnection
  | { readonly rollback: unknown; readonly execute: unknown }
  | { readonly raw: unknown }
  | { readonly executeQuery: unknown }
  | { readonly afterCommit: unknown }
  | { readonly $queryRawUnsafe: unknown };

/** A `Queue` of BullMQ's that uses `d-engine/bullmq`. */
export interface BullmqQueue {
  getBackend(): unknown;
  add(name: never, data: never, options?: never): unknown;
  addBulk(jobs: never): unknown;
}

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
   * None of these aborts the transaction. The library's errors pass through unchanged, such as its own for an ended transaction.
   *
   * It takes two round trips.
   */
  add<In, Result, Out>(
    transaction: OutboxTransaction,
    queue: Queue<In, Result, Out>,
    data: Parameters<Queue<In>["add"]>[0],
    options?: AddOptions,
  ): Promise<{ readonly id: string }>;
  /** Takes the arguments of BullMQ's add(), except for `parent`. Without a `jobId`, the job gets a UUID. Its delay starts now. */
  add<Target extends BullmqQueue>(
    transaction: OutboxTransaction,
    queue: Target,
    ...job: Parameters<Target["add"]>
  ): Promise<{ readonly id: string }>;
  /** Like add(), but validates all jobs first, and then inserts them in order, with one statement per 1,000 jobs or 1 MiB. */
  addBulk<In, Result, Out>(
    transaction: OutboxTransaction,
    queue: Queue<In, Result, Out>,
    jobs: Parameters<Queue<In>["addBulk"]>[0],
  ): Promise<readonly { readonly id: string }[]>;
  addBulk<Target extends BullmqQueue>(
    transaction: OutboxTransaction,
    queue: Target,
    jobs: Parameters<Target["addBulk"]>[0],
  ): Promise<readonly { readonly id: string }[]>;
  /**
   * For a test that runs in a transaction and rolls it back: turns that transaction's rows into jobs now, and deletes them. The
   * jobs outlive the rollback. Rejects like add(), and like Queue.add() if a queue rejects a job, which drops the remaining ones.
   */
  relayUncommitted(transaction: OutboxTransaction): Promise<void>;
  /** Counts the rows of this deployment. */
  getBacklog(): Promise<OutboxBacklog>;
}
