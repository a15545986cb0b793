/** Gives a client's reads the tables that its node shares. */
import type { LocalReads } from "../client/data/reads.ts";
import { SharedTableReader } from "../core/kv/table/shared-reader.ts";
import type { FromNode } from "../protocol/messages.ts";

export type SharedMemoryMessage = FromNode & { readonly kind: "opened" | "shared" | "sharedGrowth" };

export function receiveSharedMemory(reads: LocalReads, message: SharedMemoryMessage): void {
  if (message.kind === "sharedGrowth")
    return (message.table === "keys" ? reads.shared : reads.sharedRecords[message.table])?.add(message.growth);
  if (message.shared === undefined) return;
  const { keys, records, evictable } = message.shared;
  reads.shared = new SharedTableReader(keys);
  reads.sharedRecords = {
    records: records && new SharedTableReader(records),
    evictable: evictable && new SharedTableReader(evictable, true),
  };
}
