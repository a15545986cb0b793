/** What the processes of examples/web-and-worker were seen to do, and the promises that this must keep. */

/** One call of the processor. Times are in milliseconds since the Unix epoch. */
export interface Run {
  readonly id: string;
  readonly startedAt: number;
  /** When it finished, or when its process was killed. */
  readonly endedAt: number;
}

export interface AcknowledgedJob {
  readonly id: string;
  /** Its final state, and for a failed job the reason. */
  readonly state: string;
  readonly error?: string;
  /** How many workers were killed from its add on. */
  readonly kills: number;
}

export interface History {
  /** Requests that failed although their process had not been signaled. */
  readonly failedRequests: readonly string[];
  readonly jobs: readonly AcknowledgedJob[];
  readonly runs: readonly Run[];
}

export function findViolations({ failedRequests, jobs, runs }: History): string[] {
  const violations = failedRequests.map((error) => `a request failed: ${error}`);
  if (new Set(jobs.map(({ id }) => id)).size < jobs.length) violations.push("an ID was acknowledged twice");
  for (const { id, state, error = "", kills } of jobs) {
    const own = runs.filter((run) => run.id === id).toSorted((a, b) => a.startedAt - b.startedAt);
    // BullMQ fails a job at its second stall.
    const wasKilledTwice = state === "failed" && error.includes("stalled") && kills >= 2;
    if (!wasKilledTwice && (state !== "completed" || own.length === 0)) violations.push(`job ${id} was lost: ${state} ${error}`);
    if (own.length > 1 + kills) violations.push(`job ${id} ran again without a kill`);
    if (own.slice(1).some((run, at) => run.startedAt < own[at]!.endedAt)) violations.push(`job ${id} ran twice at once`);
  }
  return violations;
}
