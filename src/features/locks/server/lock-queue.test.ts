import assert from "node:assert/strict";
import { test } from "node:test";
import { Engine } from "../../../index.ts";
import { createBackend } from "../../../server/grpc/backend.ts";
import { SERVER_REQUEST_TIMEOUT_MS } from "../../../server/limits.ts";
import { ServiceContext } from "../../../server/grpc/service-context.ts";
import { enqueueCandidate } from "./lock-queue.ts";

test("a candidate gets its result even if another call in its batch has a very large one", async (t) => {
  const engine = await Engine.open({ dataDir: "memory:", thread: "inline", timeoutMs: 60_000 });
  t.after(() => engine.close());
  const context = new ServiceContext(createBackend(engine), () => [], 1_000);
  const { id: lease } = await engine.lease({ ttlMs: 600_000 });
  const long = { key: Buffer.from("long/1"), value: Buffer.alloc(1_000_000), lease };
  const { createRevision } = await enqueueCandidate(context, undefined, long);
  await engine.put("large", new Uint8Array(1_040_000));
  // This call has the same timeout as the server's calls, so they share a batch.
  const success = [{ put: "x", value: "" }, ...Array.from({ length: 64 }, () => ({ get: "large" }))];
  const largeTxn = engine.txn({ success }, { timeoutMs: SERVER_REQUEST_TIMEOUT_MS });
  assert.equal((await enqueueCandidate(context, undefined, long)).createRevision, createRevision);
  await largeTxn;
});
