/** Implements inspect.queues(). */
import { RESERVED_SEGMENT } from "../../core/recipe-keys.ts";
import type { Inspection, QueueInfo } from "../../client/inspection.ts";
import { INSPECT_CONCURRENT_READS, QUEUE_NAME_LENGTH_MAX } from "../limits.ts";
import { countedRanges, readCounts } from "../queues/queue-counts.ts";
import { QueueKeys, QUEUES_PREFIX } from "../queues/queue-keys.ts";
import { skipIfDenied } from "./run-logs.ts";
import { clipSpan } from "../../core/key-spans.ts";
import { cursorOf, mapInBatches, type ListRequest, type Lister } from "./lister.ts";
import type { Primitives } from "../../client/client.ts";
import type { QueueCounts } from "../../client/queue.ts";

export async function readQueues(
  lister: Lister,
  { prefix, from = QUEUES_PREFIX, limit, read }: ListRequest,
): ReturnType<Inspection["queues"]> {
  const span = lister.spanOf(prefix);
  // A position is the prefix of a queue. Queues are ordered by namespace, and then by name.
  const firstNamespace = from.slice(0, from.lastIndexOf(QUEUES_PREFIX));
  const suffix = QUEUES_PREFIX.slice(RESERVED_SEGMENT.length);
  const roots = await lister.list(span, { kind: "reserved", suffix, from: firstNamespace, limit }, read);
  const found: Pick<QueueInfo, "name" | "namespace" | "prefix">[] = [];
  let next: string | undefined;
  for (const item of roots.items) {
    const root = lister.decodeName(item);
    if (root?.endsWith(QUEUES_PREFIX) !== true) continue;
    if (found.length === limit) next ??= item;
    if (next !== undefined) break;
    const query = {
      kind: "children",
      prefixBytes: item.length,
      delimiter: "/",
      sizes: false,
      from: item === firstNamespace + QUEUES_PREFIX ? from : undefined,
      limit: limit - found.length,
    } as const;
    const page = await lister.list(clipSpan(lister.spanOf(root), span), query, read);
    next = page.next;
    for (const { key, isDirectory } of page.items) {
      const path = isDirectory ? lister.decodeName(key) : undefined;
      // No queue has a longer name, and counting its jobs could exceed the key size limit and fail the whole listing.
      if (path !== undefined && path.length - root.length - 1 <= QUEUE_NAME_LENGTH_MAX)
        found.push({ name: path.slice(root.length, -1), prefix: path, namespace: root.slice(0, -QUEUES_PREFIX.length) });
    }
  }
  if (roots.next !== undefined) next ??= roots.next + QUEUES_PREFIX;
  const queues = await mapInBatches(found, INSPECT_CONCURRENT_READS, async (queue) => {
    const keys = new QueueKeys(queue.name, queue.namespace);
    const { client } = lister.scope;
    const counts = await (
      read.consistency === undefined ? readCounts(client, keys, read) : readLocalCounts(client, keys, read)
    ).catch(skipIfDenied);
    return counts === undefined ? [] : [{ ...queue, ...counts }];
  });
  return { queues: queues.flat(), cursor: cursorOf("queues", next), isIncomplete: roots.isIncomplete };
}

/** A transaction is always linearizable, so these counts are read one by one. */
async function readLocalCounts(client: Primitives, keys: QueueKeys, read: ListRequest["read"]): Promise<QueueCounts> {
  const reads = Object.entries(countedRanges(keys)).map(async ([field, range]) => [field, await client.count(range, read)]);
  const counts = Object.fromEntries(await Promise.all(reads)) as Record<keyof QueueCounts, number>;
  return { ...counts, isPaused: counts.isPaused > 0 };
}
