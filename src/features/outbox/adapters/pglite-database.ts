/** Lets a relay use PGlite, whose only connection is also the application's. */
import { EngineError } from "../../../errors.ts";
import { Cancellation } from "../../../host/async/cancellation.ts";
import { createNodeClock } from "../../../host/time/node-clock.ts";
import { POSTGRES_STATEMENT_TIMEOUT_MS } from "../../../postgres/connection-pool.ts";
import { toDatabaseError } from "../../../postgres/database-errors.ts";
import type { SqlRow, SqlValue } from "../../../postgres/drivers.ts";
import type { PgliteInstance } from "./outbox-api.ts";

interface Pglite extends PgliteInstance {
  readonly waitReady: Promise<void>;
  isInTransaction(): boolean;
  query(text: string, values: readonly SqlValue[], options: object): Promise<{ readonly rows: readonly SqlRow[] }>;
}

export function isPglite(value: unknown): value is Pglite {
  const { execProtocol, isInTransaction } = (value ?? {}) as Partial<Pglite>;
  return typeof execProtocol === "function" && typeof isInTransaction === "function";
}

/** Has the methods and errors of Database. */
export class PgliteDatabase {
  readonly url = "PGlite";
  readonly #pglite: Pglite;
  readonly #clock = createNodeClock();
  readonly #closed = new Cancellation();

  constructor(pglite: Pglite) {
    this.#pglite = pglite;
  }

  async query(text: string, values: readonly SqlValue[] = []): Promise<readonly SqlRow[]> {
    try {
      await this.#waitUntilIdle();
      return (await this.#pglite.query(text, values, { rowMode: "array" })).rows;
    } catch (error) {
      throw toDatabaseError(error, { url: this.url, argument: "database", mayHaveApplied: false });
    }
  }

  close(): void {
    this.#closed.cancel(() => new EngineError("CLOSED", "the outbox is closed", {}));
  }

  /**
   * After a plain BEGIN, our statement would join that transaction, and relay rows that may roll back. The first pause lets a
   * queued BEGIN run, and keeps the polls from starving the event loop, as PGlite responds without I/O.
   */
  async #waitUntilIdle(): Promise<void> {
    await this.#pglite.waitReady;
    const deadline = this.#clock.now() + POSTGRES_STATEMENT_TIMEOUT_MS;
    do {
      await this.#closed.sleep(this.#clock, 1);
      this.#closed.throwIfCancelled();
      if (this.#clock.now() > deadline && this.#pglite.isInTransaction())
        throw new Error("a transaction occupies its only connection; open and close the outbox outside of it");
    } while (this.#pglite.isInTransaction());
  }
}
