/**
 * Remembers what has been imported, so that a job arrives once even if it has since run and been removed. Each batch commits
 * together with a numbered key that lists its fingerprints. Of two processes that write the same number, one fails, reads the
 * other's batch, and goes on without those items. No lock is needed, and a kill leaves nothing to clean up.
 */
import { createHash } from "../../../../host/node-builtins.ts";
import type { Client } from "../../../../client/client.ts";
import type { AddResult, Op } from "../../../../client/transaction.ts";
import { retryIfEntryIsFull } from "../../../queues/client/queue-calls.ts";

/** It lies outside the queues' own keys, so that obliterating a queue does not bring its old jobs back. */
export const IMPORT_PREFIX = "__d-engine/bullmq-import/";
const BATCHES = `${IMPORT_PREFIX}batches/`;
/** 96 bits in base64. */
export const FINGERPRINT_LENGTH = 16;

export interface LedgerItem {
  readonly fingerprint: string;
  readonly ops: readonly Op[];
  /** If this key exists, the item is recorded without its operations. */
  readonly unlessKey?: string | undefined;
}

export function toFingerprint(...identity: readonly (string | number)[]): string {
  return createHash("sha256").update(JSON.stringify(identity)).digest("base64").slice(0, FINGERPRINT_LENGTH);
}

export class ImportLedger {
  readonly #client: Client;
  readonly #fingerprints = new Set<string>();
  #batches = 0;

  constructor(client: Client) {
    this.#client = client;
  }

  has(fingerprint: string): boolean {
    return this.#fingerprints.has(fingerprint);
  }

  /** Reads the batches that other calls have committed. */
  async refresh(): Promise<void> {
    for await (const kv of this.#client.scan({ start: keyOf(this.#batches), end: `${BATCHES}~` }))
      this.#remember(Number(Buffer.from(kv.key).toString().slice(BATCHES.length)), kv.text());
  }

  /** Resolves with the items that this call has committed, and with whether the first operation of each had an effect. */
  async commit<Item extends LedgerItem>(items: readonly Item[]): Promise<Map<Item, boolean>> {
    // Each further round has fewer items, or follows a commit of someone else.
    for (; ; await this.refresh()) {
      const fresh = items.filter(({ fingerprint }) => !this.has(fingerprint));
      const committed = fresh.length === 0 ? new Map<Item, boolean>() : await this.#tryCommit(fresh);
      if (committed !== undefined) return committed;
    }
  }

  async #tryCommit<Item extends LedgerItem>(items: readonly Item[]): Promise<Map<Item, boolean> | undefined> {
    const existing = await Promise.all(items.map(async ({ unlessKey }) => unlessKey && (await this.#client.get(unlessKey))));
    const applied = items.filter(({ ops }, at) => ops.length > 0 && existing[at] === undefined);
    const batch = { put: keyOf(this.#batches), value: items.map(({ fingerprint }) => fingerprint).join("") };
    const compare = [batch.put, ...applied.flatMap(({ unlessKey }) => unlessKey ?? [])].map((key) => ({ key, exists: false }));
    const success = [...applied.flatMap(({ ops }) => ops), batch];
    const { succeeded, results } = await retryIfEntryIsFull(() => this.#client.txn({ compare, success }));
    if (!succeeded) return undefined;
    this.#remember(this.#batches, batch.value);
    const committed = new Map(items.map((item) => [item, false]));
    let at = 0;
    for (const item of applied) {
      committed.set(item, (results[at] as Partial<AddResult>).added !== false);
      at += item.ops.length;
    }
    return committed;
  }

  #remember(number: number, batch: string): void {
    for (let at = 0; at < batch.length; at += FINGERPRINT_LENGTH)
      this.#fingerprints.add(batch.slice(at, at + FINGERPRINT_LENGTH));
    this.#batches = number + 1;
  }
}

function keyOf(batch: number): string {
  return BATCHES + String(batch).padStart(10, "0");
}
