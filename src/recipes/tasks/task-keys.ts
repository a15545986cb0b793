/** The keys in which a job keeps its history and receives an operator's requests. The permission for its lock covers them. */
import { RESERVED_SEGMENT } from "../../core/recipe-keys.ts";

export const RUN_LOG_NAME = "runs";

export function runLogKey(job: string): string {
  return `${job}/${RESERVED_SEGMENT}${RUN_LOG_NAME}`;
}

export function pausedKey(job: string): string {
  return `${job}/${RESERVED_SEGMENT}paused`;
}

export function runRequestKey(job: string): string {
  return `${job}/${RESERVED_SEGMENT}trigger`;
}
