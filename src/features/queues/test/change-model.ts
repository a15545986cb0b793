/** The commands that change one job, in the reference model (queue-model.ts). */
import { awaitsChildren, isFinished, isInBacklog, isRunning, isSelected, isSuccessor, type ModelJob } from "./model-job.ts";
import type { ModelQueue } from "./model-queue.ts";
import { childrenIn } from "./flow-model.ts";
import { mapKey } from "../../../core/bytes.ts";
import type { JobChange, JobStatus, JobUpdate, LogChange, LogResult, Removal, Requeue } from "../commands/job-commands.ts";
import type { QueueCommand } from "../commands/queue-command.ts";

function isPinnedNow(job: ModelJob): boolean {
  return job.isPinned && job.attemptsStarted === 0 && isInBacklog(job);
}

/** Returns the code of the rejection. */
export function checkChange(queue: ModelQueue, job: ModelJob, command: QueueCommand): string | undefined {
  if (command.kind === "cancel") return isPinnedNow(job) ? "jobScheduled" : undefined;
  if ((command.kind !== "remove" && command.kind !== "requeue") || !isSelected(job, command.lists)) return undefined;
  if (command.kind === "requeue") return isFinished(job) && !queue.adds.mayRunAgain(job) ? "jobSuperseded" : undefined;
  if (queue.isHeld(job)) return "jobActive";
  return isPinnedNow(job) && !command.ignoresPin ? "jobScheduled" : undefined;
}

export function runChange(queue: ModelQueue, job: ModelJob, command: JobChange, hasSpace: boolean): JobStatus {
  // The model has no sequence numbers, so its listings precede or follow all jobs.
  if ("enteredBy" in command && command.enteredBy === 0) return "wrongState";
  switch (command.kind) {
    case "requeue":
      if (!isSelected(job, command.lists) || !(isFinished(job) || isSuccessor(job) || job.state === "delayed"))
        return "wrongState";
      requeue(queue, job, command);
      break;
    case "remove":
      if (!isSelected(job, command.lists)) return "wrongState";
      remove(queue, job, command);
      break;
    case "update":
      if (command.delayMs !== undefined && job.state !== "delayed") return "wrongState";
      update(queue, job, command);
      break;
    case "progress":
      if (!hasSpace) return "noSpace";
      job.progress = mapKey(command.value);
      break;
    case "cancel":
      if (isFinished(job)) return "wrongState";
      if (isRunning(job)) job.state = "canceling";
      else queue.finish(job, "canceled");
      break;
    case "detach":
      if (queue.flows.find(job.parent) === undefined) return "parentMissing";
      if (!queue.flows.onLost(queue, job, true)) return "unchanged";
      job.parent = "";
  }
  return "done";
}

export function runLog(job: ModelJob | undefined, { row, maxRows }: LogChange): LogResult {
  if (job === undefined) return { status: "missing", rows: 0, isTruncated: false };
  if (row !== undefined) job.log.push(mapKey(row));
  while (job.log.length > maxRows) job.log.shift();
  return { status: "done", rows: job.log.length, isTruncated: false };
}

function setPayload(queue: ModelQueue, job: ModelJob, payload: Uint8Array, mayBeCharged: boolean): void {
  job.payload = mapKey(payload);
  job.isCharged = mayBeCharged && job.group !== "" && queue.isCrowded(queue.settings);
}

function requeue(queue: ModelQueue, job: ModelJob, command: Requeue): void {
  if (command.payload !== undefined) {
    setPayload(queue, job, command.payload, job.isCharged || isFinished(job));
    job.progress = "";
  }
  if (command.resetsAttempts) job.attemptsMade = 0;
  if (command.resetsStarts) job.attemptsStarted = 0;
  if (isSuccessor(job)) return queue.block(job, 0);
  if (isFinished(job)) {
    queue.adds.takeUniqueKey(job.key);
    queue.flows.onRestarted(queue, job);
    Object.assign(job, { order: 0, finishedAt: 0, hasStarted: false, wasStalled: false, result: "" });
    if (job.state !== "completed") job.errors = [];
  }
  if (isFinished(job) && command.startsOver) {
    const [failed] = childrenIn(job, "failed");
    Object.assign(job, { attemptsMade: 0, stalls: 0, deferrals: 0, failedChild: failed ?? job.failedChild });
    if (failed === undefined && childrenIn(job, "pending").length > 0) return queue.waitForChildren(job);
  }
  queue.enqueue(job, 0, command.placement);
}

function remove(queue: ModelQueue, job: ModelJob, { includesAncestors, releasesParent }: Removal): void {
  const removed = new Set([job]);
  // The set grows while it is read.
  for (const child of includesAncestors ? removed : []) {
    const parent = queue.flows.findExpecting(queue, child);
    if (parent?.queue === queue && awaitsChildren(parent.job) && childrenIn(parent.job, "pending").length === 1)
      removed.add(parent.job);
  }
  for (const each of [...removed].toReversed()) {
    const holdsKey = each.key.startsWith("custom") && queue.adds.heldKeys.get(each.key)?.id === each.id;
    const successor = holdsKey ? queue.adds.successorOf(each.key) : undefined;
    if (successor !== undefined) queue.delete(successor);
    queue.delete(each, releasesParent);
    if (each.key.startsWith("custom")) queue.adds.removeKey(each.key, each.id);
  }
}

function update(queue: ModelQueue, job: ModelJob, { payload, priority, placement, delayMs }: JobUpdate): void {
  if (payload !== undefined) setPayload(queue, job, payload, job.isCharged);
  job.priority = priority ?? job.priority;
  if (delayMs !== undefined) queue.enqueue(job, delayMs, "delayed");
  else if (priority !== undefined && ["ready", "poison", "grouped"].includes(job.state)) queue.enqueue(job, 0, placement);
}
