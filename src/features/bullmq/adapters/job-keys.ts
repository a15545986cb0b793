/**
 * Translates names. BullMQ qualifies a queue as `prefix:name`, and a job as `prefix:name:id`. Our queue has the same name,
 * without the default prefix. A slash, which ours cannot have, is escaped as in a URL.
 */
import { toBytes } from "../../../client/calls/arguments.ts";
import { toRecordPrefix } from "../../../client/scope/record-names.ts";
import { checkName } from "../../../client/validation.ts";
import { encodeJobReference } from "../../queues/commands/job-reference.ts";
import { describeReference } from "../../queues/client/job-codec.ts";
import { QUEUES_PREFIX } from "../../queues/client/queue-context.ts";

export const DEFAULT_PREFIX = "bull";

export interface JobKey {
  /** A qualified name. */
  readonly queue: string;
  readonly id: string;
}

export function toQueueName(qualifiedName: string): string {
  const isDefault = qualifiedName.lastIndexOf(":") === DEFAULT_PREFIX.length && qualifiedName.startsWith(DEFAULT_PREFIX);
  return (isDefault ? qualifiedName.slice(DEFAULT_PREFIX.length + 1) : qualifiedName).replace(/[%/]/g, encodeURIComponent);
}

function toQualifiedName(queueName: string): string {
  const name = queueName.replace(/%2[5F]/g, decodeURIComponent);
  return name.includes(":") ? name : `${DEFAULT_PREFIX}:${name}`;
}

export function formatJobKey({ queue, id }: JobKey): string {
  return `${queue}:${id}`;
}

export function toIdBytes(id: string, argument = "jobId"): Uint8Array {
  // Redis accepts a number wherever it expects an ID.
  const text = typeof id === "number" ? String(id) : id;
  checkName(text, argument);
  return toBytes(text, argument);
}

export function toReference(namespace: string, { queue, id }: JobKey): Uint8Array {
  checkName(queue, "parent.queue");
  return encodeJobReference(toRecordPrefix(`${namespace}${QUEUES_PREFIX}${toQueueName(queue)}/`), toIdBytes(id, "parent.id"));
}

export function fromReference(reference: Uint8Array): JobKey | undefined {
  const job = describeReference(reference);
  return job && { queue: toQualifiedName(job.queue), id: job.id };
}
