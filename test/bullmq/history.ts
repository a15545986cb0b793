/** What the replicas of a BullMQ application report, and the guarantees that their reports must satisfy. */

/** The jobs of one request. All IDs are unique. */
export interface Batch {
  /** Added one by one. */
  readonly plain: readonly string[];
  /** Added in bulk. Each fails its first attempt. */
  readonly retried: readonly string[];
  /** A root with a child and a middle node, which has the remaining two as its children. */
  readonly flow: readonly [root: string, child: string, middle: string, first: string, second: string];
}

export type Report =
  | { readonly kind: "added"; readonly ids: readonly string[] }
  /** `run` identifies the execution, and is the job's result. */
  | { readonly kind: "completed"; readonly id: string; readonly run: string; readonly occurrence?: Occurrence | undefined }
  | { readonly kind: "parentStarted"; readonly id: string; readonly childStates: readonly string[] }
  | { readonly kind: "error"; readonly text: string };

export interface Occurrence {
  readonly scheduler: string;
  readonly iteration: number;
}

/** A completed job, as read at the end. */
export interface StoredJob {
  readonly run: string;
  readonly attemptsMade: number;
}

export const SCHEDULERS = { interval: { every: 200 }, cron: { pattern: "* * * * * *" } } as const;

export class History {
  readonly acknowledged: string[] = [];
  /** The run whose completion was acknowledged, by job. */
  readonly completions: Map<string, string> = new Map();
  /** The replica that is being killed or paused, or was last. Only its calls may fail. */
  victim: string | undefined;
  readonly excusedErrors: string[] = [];
  readonly #batches: Batch[] = [];
  /** The job of each iteration, by scheduler. */
  readonly #occurrences = new Map(Object.keys(SCHEDULERS).map((name) => [name, new Map<number, string>()]));
  readonly #violations: string[] = [];

  createBatch(): Batch {
    const id = (name: string): string => `${name}-${this.#batches.length}`;
    const batch = {
      plain: [id("plain1"), id("plain2"), id("plain3")],
      retried: [id("retried1"), id("retried2")],
      flow: [id("root"), id("child"), id("middle"), id("first"), id("second")],
    } as const;
    this.#batches.push(batch);
    return batch;
  }

  /** Returns how many occurrences each scheduler has completed. */
  countOccurrences(): number[] {
    return [...this.#occurrences.values()].map(({ size }) => size);
  }

  record(replica: string, report: Report): void {
    switch (report.kind) {
      case "added":
        this.acknowledged.push(...report.ids);
        break;
      case "completed":
        if (this.completions.has(report.id)) this.#violations.push(`completed twice: ${report.id}`);
        this.completions.set(report.id, report.run);
        if (report.occurrence !== undefined) this.#recordOccurrence(report.id, report.occurrence);
        break;
      case "parentStarted":
        if (report.childStates.some((state) => state !== "completed"))
          this.#violations.push(`started early: ${report.id}, whose children were ${report.childStates.join(" and ")}`);
        break;
      case "error":
        if (replica === this.victim) this.excusedErrors.push(report.text);
        else this.#violations.push(`call failed: on ${replica}, ${report.text}`);
        break;
    }
  }

  /** Returns the violations, given the completed jobs of the drained queues. Each begins with its kind and a colon. */
  check(stored: ReadonlyMap<string, StoredJob>): string[] {
    const violations = [...this.#violations];
    for (const id of this.acknowledged) if (!stored.has(id)) violations.push(`lost: ${id}`);
    // A killed process loses its last reports, so an acknowledged completion may be unknown, but never a different one.
    for (const [id, { run }] of stored)
      if ((this.completions.get(id) ?? run) !== run) violations.push(`completed twice: ${id} has the result of another run`);
    for (const { flow, retried } of this.#batches) {
      if (new Set(flow.map((id) => stored.has(id))).size > 1) violations.push(`partial flow: ${flow[0]}`);
      for (const id of retried) {
        const attempts = stored.get(id)?.attemptsMade ?? 2;
        if (attempts !== 2) violations.push(`miscounted: ${id} has made ${attempts} attempts`);
      }
    }
    return violations;
  }

  #recordOccurrence(id: string, { scheduler, iteration }: Occurrence): void {
    const jobs = this.#occurrences.get(scheduler)!;
    if (jobs.has(iteration)) this.#violations.push(`scheduled twice: iteration ${iteration} as ${jobs.get(iteration)} and ${id}`);
    jobs.set(iteration, id);
  }
}
