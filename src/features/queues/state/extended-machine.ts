/** Applies the extended commands (commands/extended-commands.ts). */
import { EMPTY_BYTES } from "../../../core/bytes.ts";
import type { RecordRef } from "../../../core/kv/table/table.ts";
import {
  OUTCOME_BYTES_MAX,
  OUTCOME_FIXED_BYTES,
  STATUSES,
  type Discard,
  type ExtendedCommand,
  type Requeue,
  type OutcomeStatus,
} from "../commands/extended-commands.ts";
import { includesList } from "../commands/queue-command.ts";
import { QUEUE_MAINTENANCE_STEP_JOBS } from "../limits.ts";
import { ExtendedAdds } from "./extended-adds.ts";
import { decodeLogs, encodeLogs, extensionOf } from "./job-extension.ts";
import { isLocked, limiterTtlMs, PulledRuns } from "./pulled-runs.ts";
import type { SharedMachine } from "./shared-machine.ts";
import * as records from "./queue-records.ts";
import type { JobRecord } from "./queue-records.ts";
import type { StoredQueue } from "./queue-store.ts";

type QueueWideKind = "addJob" | "pull" | "endRun" | "removeKey" | "setLimiter" | "publish" | "trimEvents" | "obliterate";
type JobCommand = Exclude<ExtendedCommand, { readonly kind: QueueWideKind }>;

export class ExtendedMachine {
  /** The ID in the last outcome. */
  lastId: Uint8Array = EMPTY_BYTES;
  readonly #machine: SharedMachine;
  readonly #adds: ExtendedAdds;
  readonly #runs: PulledRuns;

  constructor(machine: SharedMachine) {
    this.#machine = machine;
    this.#adds = new ExtendedAdds(machine.store, machine.jobs);
    this.#runs = new PulledRuns(machine);
  }

  /** Writes the outcome to the machine's result, and returns whether it is "done". */
  run(prefix: Uint8Array, queue: StoredQueue | undefined, command: ExtendedCommand): boolean {
    const { store } = this.#machine;
    if (command.kind === "publish" || command.kind === "trimEvents") {
      store.emitCommand(prefix, command);
      return this.#respond("done");
    }
    if (queue === undefined) return this.#respond(command.kind === "obliterate" ? "done" : "missing");
    const hasClock = "nowMs" in command && (command.kind !== "addJob" || command.metadata.length > 0);
    store.callerMs = hasClock ? command.nowMs : undefined;
    const isDone = this.#runOn(queue, command);
    store.callerMs = undefined;
    return isDone;
  }

  #runOn(queue: StoredQueue, command: Exclude<ExtendedCommand, { readonly kind: "publish" | "trimEvents" }>): boolean {
    const machine = this.#machine;
    const { store } = machine;
    switch (command.kind) {
      case "addJob": {
        const { status, id } = this.#adds.add(queue, command);
        return this.#respond(status, 0, id);
      }
      case "pull": {
        const { status, limitedMs, ref } = this.#runs.pull(queue, command);
        return ref === 0 ? this.#respond(status, limitedMs) : this.#respondWithJob(queue, ref);
      }
      case "endRun":
        return this.#respond(this.#runs.endRun(queue, command), limiterTtlMs(queue, store.windowMs));
      case "removeKey":
        return this.#respond(machine.jobs.removeKey(queue, command.key, command.id) ? "done" : "unchanged");
      case "setLimiter": {
        const ttlMs = limiterTtlMs(queue, store.windowMs);
        const window = { limiterCount: Number.MAX_SAFE_INTEGER, limiterEndsAt: store.windowMs + command.forMs };
        Object.assign(store.adoptQueue(queue), window);
        store.saveQueue(queue);
        return this.#respond("done", ttlMs);
      }
      case "obliterate":
        return this.#respond(machine.deleteSome(queue, true) ? "done" : "unchanged");
      default: {
        const ref = store.findJob(queue.prefix, command.id);
        if (ref === 0) return this.#respond("missing");
        if (command.kind === "log") return this.#log(queue, ref, command);
        return this.#respond(this.#change(queue, ref, store.job(ref), command));
      }
    }
  }

  #change(
    queue: StoredQueue,
    ref: RecordRef,
    job: JobRecord,
    command: Exclude<JobCommand, { readonly kind: "log" }>,
  ): OutcomeStatus {
    const machine = this.#machine;
    const { store, jobs } = machine;
    const list = records.listOf(job);
    switch (command.kind) {
      case "requeue":
        return this.#requeue(queue, ref, job, command);
      case "discard":
        return this.#discard(queue, job, command);
      case "extendLock":
        if (command.lock.length === 0 || this.#runs.checkLock(job, command.lock, 0) !== undefined) return "lockMissing";
        extensionOf(job).lockedUntil = store.windowMs + Math.max(1, command.lockMs);
        break;
      case "stall":
        if (!records.isRunningList(list) || isLocked(job, store.windowMs)) return "unchanged";
        machine.maintenance.stalledJobs.requeueStalled(queue, ref, job, EMPTY_BYTES);
        return "done";
      case "setData":
        if (!machine.admitsGrowth(queue, ref, command.payload.length - store.payload(queue, command.id, job).length))
          return "noSpace";
        jobs.replacePayload(queue, ref, job, command.payload);
        break;
      case "setProgress":
        store.emit(queue, "progress", command.id, { value: command.value });
        if (!machine.admitsGrowth(queue, ref, command.value.length - job.progress.length)) return "noSpace";
        job.progress = command.value;
        break;
      case "setDelay":
        if (list !== records.DELAYED) return "wrongState";
        jobs.delay(queue, ref, job, command.delayMs);
        return "done";
      case "setPriority": {
        const changed = { ...job, priority: command.priority };
        if (list > records.GROUPED) store.saveJob(queue, ref, changed);
        else jobs.makeWaiting(queue, ref, changed, command.isLifo ? "front" : "back");
        return "done";
      }
      case "releaseParent":
        jobs.flows.releaseIfReady({ queue, ref, job });
        return "done";
      case "detachChild":
        return this.#detach(queue, command.id, job);
    }
    store.saveJob(queue, ref, job);
    return "done";
  }

  #requeue(queue: StoredQueue, ref: RecordRef, job: JobRecord, command: Requeue): OutcomeStatus {
    const { jobs } = this.#machine;
    const list = records.listOf(job);
    const isFinished = list >= records.COMPLETED;
    if (!includesList(command.lists, list) || !(isFinished || list === records.DELAYED)) return "wrongState";
    if (isFinished && !jobs.mayRetry(queue, command.id, job)) return "wrongState";
    if (command.resetsAttempts) job.attemptsMade = 0;
    if (command.resetsStarts) extensionOf(job).attemptsStarted = 0;
    if (isFinished) jobs.reopen(queue, ref, job);
    jobs.makeWaiting(queue, ref, job, command.isLifo && job.priority === 0 ? "front" : "back");
    return "done";
  }

  #discard(queue: StoredQueue, job: JobRecord, { id, lists, mode }: Discard): OutcomeStatus {
    const { store, jobs } = this.#machine;
    if (!includesList(lists, records.listOf(job))) return "wrongState";
    if (isLocked(job, store.windowMs)) return "lockMismatch";
    // Ancestors go first, so that none is released.
    for (const each of mode === "clean" ? this.#withLoneAncestors(queue, id).toReversed() : [id]) {
      const ref = store.findJob(queue.prefix, each);
      if (ref !== 0) jobs.remove(queue, ref, { releasesParent: true, isReported: mode === "remove" });
    }
    return "done";
  }

  #withLoneAncestors(queue: StoredQueue, id: Uint8Array): Uint8Array[] {
    const { store, jobs } = this.#machine;
    const ids = [id];
    while (ids.length < QUEUE_MAINTENANCE_STEP_JOBS) {
      const child = ids.at(-1)!;
      const parent = jobs.flows.findLoneParent(queue, child, store.job(store.findJob(queue.prefix, child)));
      if (parent === undefined) break;
      ids.push(parent);
    }
    return ids;
  }

  #detach(queue: StoredQueue, id: Uint8Array, job: JobRecord): OutcomeStatus {
    const { store, jobs } = this.#machine;
    if (jobs.flows.findParent(queue, extensionOf(job).parent) === undefined) return "parentMissing";
    if (!jobs.flows.detach(queue, id, job)) return "unchanged";
    // A job can be its own parent, and has then been rewritten.
    const ref = store.findJob(queue.prefix, id);
    const detached = store.job(ref);
    extensionOf(detached).parent = EMPTY_BYTES;
    store.saveJob(queue, ref, detached);
    return "done";
  }

  #log(queue: StoredQueue, ref: RecordRef, { rows, maxRows }: ExtendedCommand & { readonly kind: "log" }): boolean {
    const { store } = this.#machine;
    const job = store.job(ref);
    const extension = extensionOf(job);
    const before = decodeLogs(extension.logs);
    const { logs, count } = encodeLogs([...before, ...rows.map(({ text }) => text)], maxRows);
    if (!this.#machine.admitsGrowth(queue, ref, logs.length - extension.logs.length))
      return this.#respond("noSpace", before.length);
    extension.logs = logs;
    store.saveJob(queue, ref, job);
    return this.#respond("done", count);
  }

  #respondWithJob(queue: StoredQueue, ref: RecordRef): boolean {
    const { store } = this.#machine;
    const id = store.nameOf(queue, ref);
    const { tiebreak: token, extraBytes } = store.records.header(ref);
    const record = store.records.value(ref);
    const payload = extraBytes === 0 ? EMPTY_BYTES : store.payload(queue, id, store.job(ref));
    const fits = OUTCOME_FIXED_BYTES + id.length + record.length + payload.length <= OUTCOME_BYTES_MAX;
    return fits ? this.#respond("done", 0, id, token, record, payload) : this.#respond("done", 0, id, token);
  }

  #respond(
    status: OutcomeStatus,
    number = 0,
    id: Uint8Array = EMPTY_BYTES,
    token = 0,
    record: Uint8Array = EMPTY_BYTES,
    payload: Uint8Array = EMPTY_BYTES,
  ): boolean {
    const { result } = this.#machine;
    result.u8(STATUSES.indexOf(status));
    result.f64(number);
    result.bytes(id);
    result.f64(token);
    result.bytes(record);
    result.bytes(payload);
    this.lastId = id;
    return status === "done";
  }
}
