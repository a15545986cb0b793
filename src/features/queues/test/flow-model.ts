/** What the queues of the reference model (queue-model.ts) share: parents, their children, and the current command's clock. */
import { awaitsChildren, isFinished, type ModelJob } from "./model-job.ts";
import type { ModelQueue, Parent } from "./model-queue.ts";
import type { ChildState } from "../state/jobs/job-families.ts";

export function referenceOf(queue: ModelQueue, job: ModelJob): string {
  return `${queue.prefix}\xff${job.id}`;
}

export function childrenIn({ children }: ModelJob, state: ChildState): string[] {
  return [...children.keys()].filter((child) => children.get(child)!.state === state);
}

export class FlowModel {
  readonly queues: Map<string, ModelQueue> = new Map();
  /** The parents that the current command or transaction has added, or given an existing job. */
  readonly touchedParents: Set<string> = new Set();
  callerMs: number | undefined;

  find(reference: string): Parent | undefined {
    const [prefix = "", id = ""] = reference.split("\xff");
    const queue = this.queues.get(prefix);
    const job = queue?.jobs.get(id);
    return queue && job && { queue, job };
  }

  hasOtherParent(job: ModelJob | undefined, reference: string): boolean {
    return job !== undefined && job.parent !== reference && this.find(job.parent) !== undefined;
  }

  /** Returns the job's parent if that still expects it to end. */
  findExpecting(queue: ModelQueue, job: ModelJob): Parent | undefined {
    const parent = this.find(job.parent);
    return parent?.job.children.get(referenceOf(queue, job))?.state === "pending" ? parent : undefined;
  }

  /** Must follow each command or transaction. */
  settle(): void {
    for (const reference of this.touchedParents) this.#releaseIfReady(this.find(reference));
    this.touchedParents.clear();
    this.callerMs = undefined;
    for (const queue of this.queues.values()) queue.groups.update();
  }

  attach(queue: ModelQueue, job: ModelJob): void {
    const known = this.find(job.parent)?.job.children.get(referenceOf(queue, job))?.state;
    if (job.state === "completed") {
      if (known !== "completed") this.#record(queue, job, "completed", job.result);
    } else if (known === undefined || !isFinished(job)) this.#record(queue, job, "pending");
  }

  onEnded(queue: ModelQueue, job: ModelJob): void {
    const parent = this.findExpecting(queue, job);
    const error = job.state === "failed" ? job.errors.at(-1) : "";
    if (parent === undefined) return;
    switch (job.state === "completed" ? "completed" : job.ifFailed) {
      case "completed":
        this.#record(queue, job, "completed", job.result);
        return this.#releaseIfReady(parent);
      case "ignore":
        this.#record(queue, job, "ignored", error);
        return this.#releaseIfReady(parent);
      case "detach":
        this.#record(queue, job, undefined);
        return this.#releaseIfReady(parent);
      case "continue":
        this.#record(queue, job, "ignored", error);
        return this.#release(parent);
      case "failParent":
        this.#record(queue, job, "failed", error);
        return this.#fail(parent, referenceOf(queue, job));
      case "wait":
    }
  }

  onRestarted(queue: ModelQueue, job: ModelJob): void {
    const known = this.find(job.parent)?.job.children.get(referenceOf(queue, job))?.state;
    if (known !== undefined && known !== "pending") this.#record(queue, job, "pending");
  }

  /** Returns whether a parent has expected the job, which will now never end. */
  onLost(queue: ModelQueue, job: ModelJob, releasesParent: boolean): boolean {
    const parent = this.findExpecting(queue, job);
    if (parent === undefined) return false;
    this.#record(queue, job, releasesParent ? undefined : "failed");
    if (releasesParent) this.#releaseIfReady(parent, 0);
    else this.#fail(parent, referenceOf(queue, job));
    return true;
  }

  #record(queue: ModelQueue, job: ModelJob, state: ChildState | undefined, value = ""): void {
    const children = this.find(job.parent)?.job.children;
    children?.delete(referenceOf(queue, job));
    if (state !== undefined) children?.set(referenceOf(queue, job), { state, value });
  }

  #fail(parent: Parent, child: string): void {
    const { queue, job } = parent;
    if (job.state === "failed" || job.state === "canceled" || (job.failedChild !== "" && !awaitsChildren(job))) return;
    job.failedChild = child;
    if (job.state === "delayed") queue.enqueue(job, 0, "front");
    else this.#release(parent);
  }

  #releaseIfReady(parent: Parent | undefined, delayMs?: number): void {
    if (parent !== undefined && childrenIn(parent.job, "pending").length === 0) this.#release(parent, delayMs);
  }

  #release({ queue, job }: Parent, delayMs = job.delayMs): void {
    if (awaitsChildren(job)) queue.enqueue(job, delayMs, "frontIfPlain");
  }
}
