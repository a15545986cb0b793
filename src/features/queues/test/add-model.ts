/** Adds and deduplication in the reference model (queue-model.ts). Unique and debounce keys follow from the jobs. */
import {
  awaitsChildren,
  createModelJob,
  isFinished,
  isInBacklog,
  isRunning,
  isSuccessor,
  keyOf,
  type ModelJob,
} from "./model-job.ts";
import type { ModelQueue } from "./model-queue.ts";
import { referenceOf } from "./flow-model.ts";
import { mapKey } from "../../../core/bytes.ts";
import { type AddCommand, KEY_RULES, type NewJob } from "../commands/job-commands.ts";
import type { StoredSettings } from "../commands/queue-settings.ts";

/** A throttle or a custom key. */
interface HeldKey {
  readonly id: string;
  until: number;
}

interface ModelAdd {
  readonly isAdded: boolean;
  readonly id: string;
}

const has = ({ keyRules = 0 }: NewJob, rule: keyof typeof KEY_RULES): boolean => (keyRules & KEY_RULES[rule]) > 0;

export class AddModel {
  /** One whose window has ended stays until the machine has removed it, because the wall clock may step back. */
  readonly heldKeys: Map<string, HeldKey> = new Map();
  lastNumber = 0;
  readonly #queue: ModelQueue;

  constructor(queue: ModelQueue) {
    this.#queue = queue;
  }

  /** Returns the deduplication keys that must be stored. */
  keys(): string[] {
    const holders = [...this.#queue.jobs.values()].filter(
      (job) =>
        (job.key.startsWith("unique") && !isFinished(job) && !job.isSuperseded) ||
        (job.key.startsWith("debounce") && job.state !== "completed" && !job.isSuperseded),
    );
    return [...new Set([...holders.map(({ key }) => key), ...this.heldKeys.keys()])].sort();
  }

  /** Returns the code of the rejection. */
  check(command: AddCommand, isInTxn: boolean): string | undefined {
    const queue = this.#queue;
    const [id, key, { parent }] = [mapKey(command.id), keyOf(command.key), command];
    if (parent !== undefined) {
      if (!parent.isNew && queue.flows.find(mapKey(parent.reference)) === undefined) return "parentMissing";
      if (queue.flows.hasOtherParent(queue.jobs.get(id), mapKey(parent.reference))) return "parentTaken";
    }
    const settings = { ...queue.settings, ...command.settings };
    const free = settings.maxBacklog - queue.backlog();
    const charged = [...queue.jobs.values()].filter((each) => each.isCharged && each.group === mapKey(command.group)).length;
    const isFull = free <= 0 || (queue.isCrowded(settings) && charged >= free);
    const isDuplicate = this.#isIdTaken(id, command, settings);
    const other = isDuplicate ? queue.jobs.get(id) : this.#holderOf(key);
    const isExempt = (isDuplicate || this.#absorberOf(command) !== undefined) && (!isInTxn || (other && isInBacklog(other)));
    return isFull && !isExempt && this.#findDebounced(key) === undefined ? "maxBacklog" : undefined;
  }

  add(added: NewJob): ModelAdd {
    const queue = this.#queue;
    const parent = added.parent && mapKey(added.parent.reference);
    if (parent !== undefined && queue.flows.find(parent) === undefined) return { isAdded: false, id: "" };
    if (added.isNumbered) this.lastNumber++;
    const id = mapKey(added.id) || String(this.lastNumber);
    if (this.#isIdTaken(id, added, queue.settings)) {
      const job = queue.jobs.get(id)!;
      if (parent !== undefined && !queue.flows.hasOtherParent(job, parent)) {
        queue.flows.attach(queue, Object.assign(job, { parent, ifFailed: added.parent!.ifFailed }));
        queue.flows.touchedParents.add(parent);
      }
      return { isAdded: false, id: "" };
    }
    const other = this.#absorb(added) ?? this.#debounce(added) ?? this.#store(id, added);
    return { isAdded: other === undefined, id: other ?? (added.id.length === 0 ? id : "") };
  }

  successorOf(key: string): ModelJob | undefined {
    return this.#unfinishedWith(key).find(isSuccessor);
  }

  mayRunAgain({ key, state, isSuperseded }: ModelJob): boolean {
    if (key.startsWith("debounce")) return state !== "completed" && !isSuperseded;
    return !key.startsWith("unique") || this.#holderOf(key) === undefined;
  }

  takeUniqueKey(key: string): void {
    if (key.startsWith("unique")) for (const canceling of this.#unfinishedWith(key)) canceling.isSuperseded = true;
  }

  /** The job has finished, or has been deleted. */
  releaseKey(job: ModelJob, wasDropped: boolean): void {
    const successor = this.successorOf(job.key);
    const held = this.#heldKey(job.key);
    if (held?.id === job.id) {
      if (wasDropped || held.until === Infinity) this.removeKey(job.key, job.id);
      if (successor !== undefined) this.heldKeys.set(job.key, { id: successor.id, until: Infinity });
    } else if (job.key.startsWith("debounce") && successor !== undefined && this.#unfinishedWith(job.key).length === 1) {
      this.#queue.enqueue(successor, Math.max(0, successor.dueAt - this.#queue.wallMs));
      this.#supersedeOthers(successor);
    }
  }

  removeKey(key: string, id: string): boolean {
    const held = this.#heldKey(key);
    if (held === undefined || (id !== "" && held.id !== id)) return false;
    this.heldKeys.delete(key);
    const successor = this.successorOf(key);
    if (successor === undefined) return true;
    this.lastNumber++;
    successor.addedAt = this.#queue.jobMs;
    this.#queue.enqueue(successor, successor.delayMs);
    return true;
  }

  /** This and the next two return the ID that the caller gets instead of its own, if any. */
  #absorb(added: NewJob): string | undefined {
    const id = this.#absorberOf(added);
    if (id === undefined || has(added, "replace")) return id;
    const key = keyOf(added.key);
    const holder = this.#holderOf(key);
    if (has(added, "extend") && added.keyWindowMs > 0 && this.successorOf(key) === undefined)
      this.heldKeys.set(key, { id, until: this.#windowEnd(added) });
    if (has(added, "reschedule") && holder?.state === "delayed") this.#queue.enqueue(holder, added.delayMs, "delayed");
    return id;
  }

  #debounce(added: NewJob): string | undefined {
    const queue = this.#queue;
    const old = this.#findDebounced(keyOf(added.key));
    if (old === undefined) return undefined;
    const job = this.#create(old.id, added, old.hasStarted ? queue.jobMs : old.addedAt);
    const { parent, ifFailed, failedChild, children, log } = old;
    Object.assign(job, { parent, ifFailed, failedChild, children, log, order: job.delayMs === 0 ? old.order : 0 });
    if (isSuccessor(old)) queue.block(job, job.delayMs);
    else queue.enqueue(job, job.delayMs);
    return old.id;
  }

  #store(id: string, added: NewJob): string | undefined {
    const queue = this.#queue;
    const key = keyOf(added.key);
    const successor = this.successorOf(key);
    if (successor !== undefined) queue.delete(successor);
    if (queue.jobs.has(id)) queue.freeId(queue.jobs.get(id)!);
    // Removing those can fail a delayed holder, if that is their parent.
    if (this.#absorberOf(added) !== undefined) return this.#absorb(added);
    const [holder, held] = [this.#holderOf(key), this.#heldKey(key)];
    if (key.startsWith("debounce") ? this.#unfinishedWith(key).length > 0 : holder?.state === "active") {
      const job = this.#create(id, added, queue.jobMs);
      queue.block(job, job.delayMs);
      if (held !== undefined) held.until = Infinity;
      return held?.id;
    }
    let until = this.#windowEnd(added);
    if (holder?.state === "delayed") {
      if (until < Infinity && !has(added, "extend")) ({ until } = held!);
      queue.delete(holder);
    }
    if (/^(?:throttle|custom)/.test(key)) this.heldKeys.set(key, { id, until });
    this.takeUniqueKey(key);
    const job = this.#create(id, added, queue.jobMs);
    if (added.waitsForChildren) {
      queue.waitForChildren(job);
      queue.flows.touchedParents.add(referenceOf(queue, job));
    } else queue.enqueue(job, job.delayMs, added.placement);
    if (key.startsWith("debounce")) this.#supersedeOthers(job);
    queue.flows.attach(queue, job);
    return undefined;
  }

  #create(id: string, added: NewJob, addedAt: number): ModelJob {
    const queue = this.#queue;
    const job = createModelJob(id, added, addedAt);
    job.isCharged = job.group !== "" && queue.isCrowded(queue.settings);
    if (job.key.startsWith("debounce"))
      job.delayMs = Math.max(0, Math.min(added.delayMs, addedAt + added.keyWindowMs - queue.jobMs));
    queue.jobs.set(id, job);
    return job;
  }

  #isIdTaken(id: string, added: NewJob, settings: StoredSettings): boolean {
    const job = this.#queue.jobs.get(id);
    if (job === undefined || job.state === "canceled" || this.#queue.isExpired(job, settings)) return false;
    if (job.state === "canceling") return id === `__d-engine/canceled-${job.token}`;
    const key = keyOf(added.key);
    return !(job === this.successorOf(key) && has(added, "keepLastIfActive") && this.#holderOf(key)?.state === "active");
  }

  #absorberOf(added: NewJob): string | undefined {
    const key = keyOf(added.key);
    const holder = this.#holderOf(key);
    if (holder?.state === "canceling" && this.successorOf(key) === undefined) return undefined;
    if (holder?.state === "delayed" && has(added, "replace")) return undefined;
    if (holder?.state === "active" && has(added, "keepLastIfActive")) return undefined;
    const held = this.#heldKey(key);
    return holder?.id ?? (held?.until === Infinity ? undefined : held?.id);
  }

  /** Not for a debounce. */
  #holderOf(key: string): ModelJob | undefined {
    if (key.startsWith("unique")) return this.#unfinishedWith(key).find(({ state }) => state !== "canceling");
    const job = this.#queue.jobs.get(this.#heldKey(key)?.id ?? "");
    return job?.key === key ? job : undefined;
  }

  #heldKey(key: string): HeldKey | undefined {
    const held = this.heldKeys.get(key);
    return held !== undefined && held.until > this.#queue.wallMs ? held : undefined;
  }

  #windowEnd(added: NewJob): number {
    const isEndless = keyOf(added.key).startsWith("custom") && (added.keyWindowMs === 0 || has(added, "keepLastIfActive"));
    return isEndless ? Infinity : this.#queue.wallMs + added.keyWindowMs;
  }

  #findDebounced(key: string): ModelJob | undefined {
    if (!key.startsWith("debounce")) return undefined;
    return this.successorOf(key) ?? this.#unfinishedWith(key).find((job) => !isRunning(job) && !awaitsChildren(job));
  }

  #supersedeOthers(job: ModelJob): void {
    for (const other of this.#queue.jobs.values()) if (other.key === job.key && isFinished(other)) other.isSuperseded = true;
  }

  #unfinishedWith(key: string): ModelJob[] {
    return [...this.#queue.jobs.values()].filter((job) => key !== "" && job.key === key && !isFinished(job));
  }
}
