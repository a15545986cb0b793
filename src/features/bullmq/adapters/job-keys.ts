/**
 * Translates names. BullMQ qualifies a queue as `prefix:name`, and a job as `prefix:name:id`. Our queue has the same name,
 * without the default prefix. A slash, which ours cannot have, is escaped as in a URL.
 */
import { NAME_LENGTH_MAX } from "../../../client/limits.ts";
import { toRecordPrefix } from "../../../client/scope/record-names.ts";
import { encodeJobReference } from "../../queues/commands/job-reference.ts";
import { describeReference } from "../../queues/client/job-codec.ts";
import { QUEUES_PREFIX } from "../../queues/client/queue-context.ts";
import { JOB_ID_BYTES_MAX } from "../../queues/limits.ts";
import { abbreviate, expand, toStoredName } from "./long-names.ts";

export const DEFAULT_PREFIX = "bull";

export interface JobKey {
  /** A qualified name. */
  readonly queue: string;
  readonly id: string;
}

export function toQueueName(qualifiedName: string): string {
  const isDefault = qualifiedName.lastIndexOf(":") === DEFAULT_PREFIX.length && qualifiedName.startsWith(DEFAULT_PREFIX);
  const name = isDefault ? qualifiedName.slice(DEFAULT_PREFIX.length + 1) : qualifiedName;
  const escaped = name.replace(/[%/]/g, encodeURIComponent).toWellFormed();
  return escaped.length <= NAME_LENGTH_MAX ? escaped : abbreviate(escaped);
}

function toQualifiedName(queueName: string): string {
  const name = expand(queueName).replace(/%2[5F]/g, decodeURIComponent);
  return name.includes(":") ? name : `${DEFAULT_PREFIX}:${name}`;
}

export function formatJobKey({ queue, id }: JobKey): string {
  return `${queue}:${id}`;
}

export function toIdBytes(id: string): Uint8Array {
  return toStoredName(id, JOB_ID_BYTES_MAX);
}

export function toReference(namespace: string, { queue, id }: JobKey): Uint8Array {
  return encodeJobReference(toRecordPrefix(`${namespace}${QUEUES_PREFIX}${toQueueName(String(queue))}/`), toIdBytes(id));
}

export function fromReference(reference: Uint8Array): JobKey | undefined {
  const job = describeReference(reference);
  return job && { queue: toQualifiedName(job.queue), id: expand(job.id) };
}
