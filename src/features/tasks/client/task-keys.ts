/** The keys in which a task keeps its state and receives an operator's requests. The permission for its lock covers them. */
import { LOCK_STATE_SEGMENT, RUN_LOG_SUFFIX } from "../../../core/feature-keys.ts";

export function runLogKey(task: string): string {
  return task + RUN_LOG_SUFFIX;
}

export function lastRunKey(task: string): string {
  return `${task}${LOCK_STATE_SEGMENT}last-run`;
}

export function pausedKey(task: string): string {
  return `${task}${LOCK_STATE_SEGMENT}paused`;
}

export function runRequestKey(task: string): string {
  return `${task}${LOCK_STATE_SEGMENT}trigger`;
}
