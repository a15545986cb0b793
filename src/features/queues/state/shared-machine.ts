/** The parts of QueueMachine, where they are documented, on which the extended commands are built. */
import type { ByteWriter } from "../../../core/bytes.ts";
import type { RecordRef } from "../../../core/kv/table/table.ts";
import type { Ack } from "../commands/queue-command.ts";
import type { Group } from "./job-groups.ts";
import type { JobTransitions } from "./job-transitions.ts";
import type { QueueMaintenance } from "./queue-maintenance.ts";
import type { JobRecord } from "./queue-records.ts";
import type { QueueStore, StoredQueue } from "./queue-store.ts";

export interface SharedMachine {
  readonly store: QueueStore;
  readonly jobs: JobTransitions;
  readonly maintenance: QueueMaintenance;
  readonly result: ByteWriter;
  countFreeSlots(queue: StoredQueue): number;
  claimEach(
    queue: StoredQueue,
    list: number,
    count: number,
    tryClaim: (ref: RecordRef, group: Group | undefined) => boolean,
  ): void;
  recordError(queue: StoredQueue, ref: RecordRef, job: JobRecord, error: Pick<Ack, "value" | "stack">, isFinal: boolean): void;
  admitsResult(ref: RecordRef, bytes: number): boolean;
  admitsGrowth(queue: StoredQueue, ref: RecordRef, bytes: number): boolean;
  deleteSome(queue: StoredQueue, releasesParents: boolean): boolean;
}
