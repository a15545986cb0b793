/** Implements inspect.queues(). */
import type { Inspection, QueueInfo } from "../../../client/inspection.ts";
import { toQueueCounts } from "./queue-calls.ts";
import { QUEUES_PREFIX } from "./queue-options.ts";
import { cursorOf, type ListRequest, type Lister } from "../../../client/listings/lister.ts";

export async function readQueues(lister: Lister, { prefix, from, limit, read }: ListRequest): ReturnType<Inspection["queues"]> {
  const page = await lister.list(lister.spanOf(prefix), { kind: "queues", from, limit }, read);
  const queues = page.items.flatMap((item): QueueInfo[] => {
    const path = lister.decodeName(item.prefix) ?? "";
    const at = path.lastIndexOf(QUEUES_PREFIX, path.length - QUEUES_PREFIX.length - 1);
    const name = path.slice(at + QUEUES_PREFIX.length, -1);
    // Only a client that does not use queue() can have created a queue with any other prefix.
    return at < 0 || !/^[^/]+$/.test(name)
      ? []
      : [{ name, prefix: path, namespace: path.slice(0, at), ...toQueueCounts(item.counts) }];
  });
  return { queues, cursor: cursorOf("queues", page.next), isIncomplete: false };
}
