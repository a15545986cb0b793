/** Implements inspect.queues(). */
import { RESERVED_SEGMENT } from "../../core/recipe-keys.ts";
import type { QueueInfo } from "../../client/inspection.ts";
import { INSPECT_CONCURRENT_READS, QUEUE_NAME_LENGTH_MAX } from "../limits.ts";
import { countedRanges, readCounts } from "../queues/queue-counts.ts";
import { QueueKeys, QUEUES_PREFIX } from "../queues/queue-keys.ts";
import { skipIfDenied } from "./run-logs.ts";
import { clipSpan } from "../../core/key-spans.ts";
import { mapInBatches, type ListRequest, type Lister } from "./lister.ts";
import type { Primitives } from "../../client/client.ts";
import type { QueueCounts } from "../../client/queue.ts";

export async function readQueues(
  lister: Lister,
  { prefix, limit, read }: ListRequest,
): Promise<{ readonly queues: readonly QueueInfo[]; readonly more: boolean }> {
  const span = lister.spanOf(prefix);
  const roots = await lister.list(span, { kind: "reserved", suffix: QUEUES_PREFIX.slice(RESERVED_SEGMENT.length), limit }, read);
  const found: Pick<QueueInfo, "name" | "namespace" | "prefix">[] = [];
  let { more } = roots;
  for (const item of roots.items) {
    const root = lister.decodeName(item);
    if (root?.endsWith(QUEUES_PREFIX) !== true) continue;
    more ||= found.length === limit;
    if (found.length === limit) break;
    const query = {
      kind: "children",
      prefixBytes: item.length,
      delimiter: "/",
      sizes: false,
      limit: limit - found.length,
    } as const;
    const page = await lister.list(clipSpan(lister.spanOf(root), span), query, read);
    more ||= page.more;
    for (const { key, isDirectory } of page.items) {
      const path = isDirectory ? lister.decodeName(key) : undefined;
      // No queue has a longer name, and counting its jobs could exceed the key size limit and fail the whole listing.
      if (path !== undefined && path.length - root.length - 1 <= QUEUE_NAME_LENGTH_MAX)
        found.push({ name: path.slice(root.length, -1), prefix: path, namespace: root.slice(0, -QUEUES_PREFIX.length) });
    }
  }
  const queues = await mapInBatches(found, INSPECT_CONCURRENT_READS, async (queue) => {
    const keys = new QueueKeys(queue.name, queue.namespace);
    const { client } = lister.scope;
    const counts = await (
      read.consistency === undefined ? readCounts(client, keys, read) : readLocalCounts(client, keys, read)
    ).catch(skipIfDenied);
    return counts === undefined ? [] : [{ ...queue, ...counts }];
  });
  return { queues: queues.flat(), more };
}

/** A transaction is always linearizable, so these counts are read one by one. */
async function readLocalCounts(client: Primitives, keys: QueueKeys, read: ListRequest["read"]): Promise<QueueCounts> {
  const reads = Object.entries(countedRanges(keys)).map(async ([field, range]) => [field, await client.count(range, read)]);
  const counts = Object.fromEntries(await Promise.all(reads)) as Record<keyof QueueCounts, number>;
  return { ...counts, isPaused: counts.isPaused > 0 };
}
