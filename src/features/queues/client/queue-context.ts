/** What the producer, the workers and the other parts of one Queue object share. */
import { checkSegment } from "../../../client/validation.ts";
import { QueueCalls } from "./queue-calls.ts";
import type { JobPolicy, QueueOptions } from "../api.ts";
import type { Scope } from "../../../client/scope/scope.ts";
import type { DocumentSchema } from "../../../client/schema.ts";
import { toRecordPrefix } from "../../../client/scope/record-names.ts";
import type { StoredSettings } from "../commands/queue-settings.ts";
import { checkQueueOptions, toStoredSettings } from "./queue-options.ts";

export const QUEUES_PREFIX = "__d-engine/queues/";

/** Below a queue's prefix: the keys of BullMQ's schedulers, metrics and metadata. */
export const BULLMQ_KEYS = "bullmq/";
export const BULLMQ_SCHEDULERS: string = `${BULLMQ_KEYS}schedulers/`;

export interface QueueContext {
  readonly name: string;
  readonly scope: Scope;
  readonly calls: QueueCalls;
  /** The prefix in the whole store. */
  readonly key: Uint8Array;
  /** Without the namespace. */
  readonly prefix: string;
  readonly schema: DocumentSchema | undefined;
  readonly defaults: JobPolicy;
  /** The settings in the options. They accompany each add or registration until one of those has succeeded. */
  unsavedSettings: Partial<StoredSettings> | undefined;
  /** Whether payloads, results and progress are returned as EncodedValues. See JobQueue.keepingJson(). */
  keepsJson?: true;
}

export function createQueueContext(scope: Scope, name: string, options: QueueOptions): QueueContext {
  checkSegment(name);
  checkQueueOptions(options);
  const { schema, defaults = {}, ...settings } = options;
  const prefix = `${QUEUES_PREFIX}${name}/`;
  const key = toRecordPrefix(scope.namespace + prefix);
  const calls = new QueueCalls(scope.internalCalls, key);
  return { scope, calls, name, prefix, key, schema, defaults: { ...defaults }, unsavedSettings: toStoredSettings(settings) };
}
