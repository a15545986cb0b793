import assert from "node:assert/strict";
import { test } from "node:test";
import { Engine } from "../../../index.ts";
import { Backend } from "../../../server/grpc/backend.ts";
import { SERVER_REQUEST_TIMEOUT_MS } from "../../../server/limits.ts";
import { ServiceContext } from "../../../server/grpc/service-context.ts";
import { LockQueue } from "./lock-queue.ts";

test("a candidate gets its result even if another call in its batch has a very large one", async (t) => {
  const engine = await Engine.open({ dataDir: "memory:", thread: "inline", timeoutMs: 60_000 });
  t.after(() => engine.close());
  const queue = new LockQueue(new ServiceContext(new Backend(engine), () => [], 1_000));
  const { id: lease } = await engine.lease({ ttlMs: 600_000 });
  const enqueueLong = () => queue.enqueue(Buffer.from("long"), lease, Buffer.alloc(1_000_000));
  const { createRevision } = await enqueueLong();
  await engine.put("large", new Uint8Array(1_040_000));
  // This call has the same timeout as the server's calls, so they share a batch.
  const success = [{ put: "x", value: "" }, ...Array.from({ length: 64 }, () => ({ get: "large" }))];
  const largeTxn = engine.txn({ success }, { timeoutMs: SERVER_REQUEST_TIMEOUT_MS });
  assert.equal((await enqueueLong()).createRevision, createRevision);
  await largeTxn;
});
