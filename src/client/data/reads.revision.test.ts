import assert from "node:assert/strict";
import { test } from "node:test";
import { createTable } from "../../core/kv/table/packed-table.ts";
import { SharedTableReader } from "../../core/kv/table/shared-reader.ts";
import { RecordedMemory } from "../../core/kv/table/test/recorded-memory.ts";
import { SHARED_COMMIT_INDEX } from "../../protocol/messages.ts";
import { LocalReads } from "./reads.ts";

test("the revision that labels a read is never older than its value, wherever the node's thread is preempted", () => {
  const memory = new RecordedMemory();
  const key = Buffer.from("a");
  memory.intercept(() => {
    const table = createTable({ hashSeed: { low: 1, high: 2 } });
    table.put(key, key, 2);
    table.publish(2);
    const reader = new SharedTableReader(table.share());
    memory.startRecording();
    table.setShared(SHARED_COMMIT_INDEX, 7);
    table.put(key, key, 3);
    table.publish(3);
    table.setShared(SHARED_COMMIT_INDEX, 8);
    const seen = new Set<number>();
    for (let time = 0, end = memory.time; time <= end; time++)
      memory.explore(time, 3, () => {
        const hit = reader.get(key);
        if (typeof hit !== "object") return;
        // Only calls to the node use the context.
        const reads = new LocalReads(undefined as never);
        reads.shared = reader;
        const revision = reads.revision();
        assert.ok(revision >= hit.modRevision, `revision ${revision} labels a value of revision ${hit.modRevision}`);
        seen.add(hit.modRevision);
      });
    assert.deepEqual(seen, new Set([2, 3]));
  });
});
