/** Imports in the reference model (queue-model.ts). */
import { mapKey } from "../../../core/bytes.ts";
import type { ImportCommand, JobHistory } from "../commands/import-commands.ts";
import { awaitsChildren, isFinished, type ModelJob } from "./model-job.ts";
import type { ModelQueue } from "./model-queue.ts";

export function runImport(queue: ModelQueue, job: ModelJob, command: ImportCommand): boolean {
  if (job.addedAt !== command.addedAt) return false;
  if (command.kind === "importChild") {
    if (isFinished(job) || job.children.has(mapKey(command.child))) return false;
    job.children.set(mapKey(command.child), { state: command.state, value: mapKey(command.value) });
    return true;
  }
  const { state, at, history } = command;
  if (history === undefined ? !awaitsChildren(job) : job.state !== "ready") return false;
  if (history !== undefined) restore(job, history);
  // That also makes it the newest job of any other state.
  queue.waitForChildren(job);
  if (state === "waiting") queue.enqueue(job, 0, "back");
  else if (state === "delayed") Object.assign(job, { state, order: 0, dueAt: at });
  else if (state === "failed") Object.assign(job, { state, order: 0, finishedAt: at });
  return true;
}

function restore(job: ModelJob, history: JobHistory): void {
  const { delayMs, attemptsStarted, attemptsMade, stalls, wasStalled, ifFailed } = history;
  Object.assign(job, { delayMs, attemptsStarted, attemptsMade, stalls, wasStalled, ifFailed });
  for (const name of ["progress", "parent", "failedChild"] as const) job[name] = mapKey(history[name]);
  job.hasStarted = history.startedAt > 0;
  job.errors = history.error.length > 0 ? [mapKey(history.error)] : [];
  job.log = history.log.map(({ row }) => mapKey(row));
}
