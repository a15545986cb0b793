/**
 * Fetches the entries of format 2 as they are appended. Each poll wakes this thread and the node's, so it avoids polls:
 * the only writer applies its entries as it has sent them, and a process that waits for nothing fetches a burst in larger pages.
 */
import type { Revision } from "../../../client/kv.ts";
import { isOutage } from "../../../client/scope/feature-errors.ts";
import { MACHINE_BACKOFF_MS_MIN, MACHINE_PAGE_INTERVAL_MS } from "../limits.ts";
import type { StoredEntry } from "./machine-log.ts";
import type { MachineRuntime } from "./machine-runtime.ts";

/** How long a poll of the log waits for an entry. */
const POLL_WAIT_MS = 30_000;
/** How long the only writer waits for its next entry, before it polls for those of others after all. */
const OWN_ENTRY_WAIT_MS = 50;

export interface PollerHost {
  /** Returns whether a batch is about to be sent, or has not been committed yet. */
  isSending(): boolean;
  /** Returns whether a caller or another process waits for this one to apply entries. */
  isAwaited(): boolean;
}

export class LogPoller {
  readonly #runtime: MachineRuntime;
  readonly #host: PollerHost;
  #lastPage: readonly StoredEntry[] = [];

  constructor(runtime: MachineRuntime, host: PollerHost) {
    this.#runtime = runtime;
    this.#host = host;
  }

  /** Resolves with the entries after `revision`, or with none after a while. Rejects with COMPACTED if they are gone. */
  async next(revision: Revision): Promise<readonly StoredEntry[]> {
    const { log } = this.#runtime;
    if (this.#lastPage.length > 0) {
      if (this.#lastPage.every(({ key }) => key.includes(log.session))) {
        const own = await this.#awaitOwnEntry(revision);
        if (own !== undefined) return [own];
      } else if (!this.#host.isSending() && !this.#host.isAwaited()) await log.used.wait(MACHINE_PAGE_INTERVAL_MS);
    }
    return (this.#lastPage = await this.#poll(revision));
  }

  /** Resolves with this process's next entry, if none of another precedes it. */
  async #awaitOwnEntry(revision: Revision): Promise<StoredEntry | undefined> {
    const { log, waits } = this.#runtime;
    // The callers that the last entry has settled make their next calls meanwhile.
    await this.#runtime.nextIteration();
    const isOver = (): boolean => (log.ownEntry?.revision ?? 0) > revision || !this.#host.isSending();
    await waits.until(isOver, OWN_ENTRY_WAIT_MS).catch(() => {});
    return log.ownEntry?.previousRevision === revision ? log.ownEntry : undefined;
  }

  async #poll(revision: Revision): Promise<readonly StoredEntry[]> {
    const { log, host, stopped } = this.#runtime;
    try {
      return (await log.readPage(revision, { consistency: "eventual", waitMs: POLL_WAIT_MS, signal: stopped.signal })).entries;
    } catch (error) {
      if (!isOutage(error) || stopped.isCancelled()) throw error;
      await stopped.sleep(host.clock, MACHINE_BACKOFF_MS_MIN);
      return [];
    }
  }
}
