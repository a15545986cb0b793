/** Implements inspect.queues(). */
import type { InspectionPage } from "../../../client/inspection.ts";
import type { Lister, ListRequest } from "../../../client/listings/lister.ts";
import type { QueueInfo } from "../api.ts";
import { toQueueCounts } from "./queue-calls.ts";
import { QUEUES_PREFIX } from "./queue-options.ts";
import type { JobCounts } from "../state/queue-lookups.ts";

export async function readQueues(
  lister: Lister,
  request: ListRequest,
): Promise<InspectionPage & { readonly queues: QueueInfo[] }> {
  // A queue's name has no slash, but its namespace may be below another queue's prefix.
  const findMarker = (path: string): number => path.lastIndexOf(QUEUES_PREFIX, path.length - QUEUES_PREFIX.length - 1);
  const { items, cursor } = await lister.listPrefixes<{ counts: JobCounts }>("queues", QUEUES_PREFIX, request, findMarker);
  const queues = items
    .filter(({ name }) => !name.includes("/"))
    .map(({ name, namespace, counts }) => ({
      name,
      prefix: `${namespace}${QUEUES_PREFIX}${name}/`,
      namespace,
      ...toQueueCounts(counts),
    }));
  return { queues, cursor, isIncomplete: false };
}
