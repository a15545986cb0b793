/** The keys in which a task keeps its history and receives an operator's requests. The permission for its lock covers them. */
import { RESERVED_SEGMENT } from "../../../core/feature-keys.ts";

export const RUN_LOG_NAME = "runs";

export function runLogKey(task: string): string {
  return `${task}/${RESERVED_SEGMENT}${RUN_LOG_NAME}`;
}

export function pausedKey(task: string): string {
  return `${task}/${RESERVED_SEGMENT}paused`;
}

export function runRequestKey(task: string): string {
  return `${task}/${RESERVED_SEGMENT}trigger`;
}
