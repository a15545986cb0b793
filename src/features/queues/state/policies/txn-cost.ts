/**
 * Bounds what a transaction rewrites. It cannot stop halfway, so its operations are charged for the most that they can do before
 * the first one runs. What an operation writes from its own bytes is free, because the request's size bounds that.
 */
import * as records from "../records/queue-records.ts";
import { mapKey } from "../../../../core/bytes.ts";
import type { CommandRejection } from "../../../../core/kv/rejections.ts";
import { ENTRY_WRITTEN_BYTES_MAX } from "../../../../core/kv/state/feature-machine.ts";
import { recordBytes, recordKey } from "../../../../core/kv/unversioned/record-format.ts";
import { type AddCommand, type NewJob, modeOf } from "../../commands/job-commands.ts";
import { type ImportCommand, isImport } from "../../commands/import-commands.ts";
import { decodeJobReference } from "../../commands/job-reference.ts";
import type { QueueCommand } from "../../commands/queue-command.ts";
import { JOB_RECORD_BYTES_MAX, maxJobBytes } from "../records/job-record.ts";
import type { JobTransitions } from "../jobs/job-transitions.ts";
import type { QueueStore } from "../records/queue-store.ts";

/** What one operation can rewrite: a job, its parent and its successor. */
const OPERATION_BYTES_MAX = 3 * JOB_RECORD_BYTES_MAX;
/** The name and the header of a row, or of the head of a family with its numbers. */
const ROW_FIXED_BYTES = 64;

export class TxnCost {
  readonly #store: QueueStore;
  readonly #jobs: JobTransitions;
  /** The jobs and keys that earlier operations name. The store no longer says what those will be like. */
  readonly #named = new Set<string>();
  #bytes = 0;
  /** The largest result with which an earlier operation completes a job. */
  #resultBytes = 0;
  /** Whether an earlier operation may remove a parent, and with it the copies of its children's results. */
  #mayRemove = false;

  constructor(store: QueueStore, jobs: JobTransitions) {
    this.#store = store;
    this.#jobs = jobs;
  }

  /** Charges the next operation. Returns why the transaction must not run, if so. */
  charge(prefix: Uint8Array, command: QueueCommand): CommandRejection | undefined {
    if (command.kind === "add") this.#bytes += this.#costOfKey(prefix, command) + this.#costOfAdd(prefix, command);
    else if (command.kind === "remove") this.#bytes += this.#costOfEnd(prefix, command.id);
    else if (isImport(command)) this.#bytes += this.#costOfImport(prefix, command);
    else if (command.kind === "ackAndClaim") {
      const { id, value } = command.acks[0]!;
      this.#resultBytes = Math.max(this.#resultBytes, value.length);
      this.#bytes += this.#costOfEnd(prefix, id);
    }
    const max = ENTRY_WRITTEN_BYTES_MAX;
    if (this.#bytes > max) return { code: "txnTooCostly", max };
    return this.#bytes > 0 && this.#store.context.isEntryFull ? { code: "entryFull", max } : undefined;
  }

  #costOfAdd(prefix: Uint8Array, { id, parent, settings }: AddCommand): number {
    const store = this.#store;
    const isRepeated = this.#name(prefix, records.TAG_JOB, id);
    const parentBytes = parent === undefined ? 0 : this.#costOfParent(parent.reference);
    // A shorter retention frees the IDs of finished jobs.
    if (settings?.completedMaxAgeMs !== undefined || settings?.failedMaxAgeMs !== undefined) this.#mayRemove = true;
    const ref = store.findJob(prefix, id);
    const queue = ref === 0 ? undefined : store.findQueue(prefix);
    if (queue === undefined) return parentBytes + (isRepeated ? JOB_RECORD_BYTES_MAX : 0);
    const job = store.job(ref);
    if (this.#jobs.yieldsId(queue, job)) return parentBytes + this.#costOfEnd(prefix, id, isRepeated);
    if (parent === undefined) return this.#mayRemove ? this.#costOfEnd(prefix, id, isRepeated) : 0;
    if (isRepeated) return parentBytes + JOB_RECORD_BYTES_MAX + Math.max(job.result.length, this.#resultBytes);
    const isCopied = !this.#mayRemove && this.#jobs.flows.stateOf(queue, id, job) === "completed";
    return parentBytes + store.records.value(ref).length + (isCopied ? 0 : job.result.length);
  }

  /** Each row of a log is a record, and rewrites the head of its family. */
  #costOfImport(prefix: Uint8Array, command: ImportCommand): number {
    const rows = command.kind === "importJob" ? (command.history?.log.length ?? 0) : 0;
    this.#name(prefix, records.TAG_JOB, command.id);
    // A job that has failed long ago yields its ID.
    this.#mayRemove = true;
    return OPERATION_BYTES_MAX + 2 * rows * recordBytes(prefix.length, ROW_FIXED_BYTES);
  }

  /** Only a debounce and the rules of a custom key change the job that holds it. */
  #costOfKey(prefix: Uint8Array, { key, keyRules = 0 }: NewJob): number {
    if (key.length === 0) return 0;
    const isHeld = this.#name(prefix, records.TAG_KEY, key) || this.#jobs.keys.find(prefix, key) !== undefined;
    if (!isHeld || (keyRules === 0 && modeOf(key) !== "debounce")) return 0;
    this.#mayRemove = true;
    return OPERATION_BYTES_MAX;
  }

  /** A stored parent is rewritten for its first child, and when it is released. */
  #costOfParent(reference: Uint8Array): number {
    const { prefix, id } = decodeJobReference(reference)!;
    const ref = this.#name(prefix, records.TAG_CHILD, id) ? 0 : this.#store.findJob(prefix, id);
    return ref === 0 ? 0 : 2 * this.#store.records.value(ref).length;
  }

  /** The cost of ending or removing a job. A run's errors are rewritten with a new one, and all its values if it loses its ID. */
  #costOfEnd(prefix: Uint8Array, id: Uint8Array, isRepeated = this.#name(prefix, records.TAG_JOB, id)): number {
    this.#mayRemove = true;
    const ref = this.#store.findJob(prefix, id);
    if (ref === 0) return isRepeated ? OPERATION_BYTES_MAX : 0;
    const job = this.#store.job(ref);
    const runBytes = records.isRunningList(records.listOf(job)) ? maxJobBytes(job) - job.payload.length : 0;
    const isPending = this.#jobs.flows.stateOf(this.#store.findQueue(prefix), id, job) === "pending";
    return runBytes + (isRepeated || isPending || job.key.length > 0 ? OPERATION_BYTES_MAX : 0);
  }

  /** Returns whether an earlier operation has named it too. */
  #name(prefix: Uint8Array, tag: number, name: Uint8Array): boolean {
    const { size } = this.#named;
    return this.#named.add(mapKey(recordKey(prefix, tag, name))).size === size;
  }
}
