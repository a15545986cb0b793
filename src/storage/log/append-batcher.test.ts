import assert from "node:assert/strict";
import { test } from "node:test";
import { AppendBatcher, type AppendBatch } from "./append-batcher.ts";
import type { LogWrite } from "../storage.ts";

const waiter = { resolve: (): void => {}, reject: (): void => {} };

function createWrite(index: number, bytes: number): LogWrite {
  return {
    vote: undefined,
    entries: [{ index, term: 1, clockMs: 0, kind: "command", featureLevel: 1, record: new Uint8Array(bytes) }],
  };
}

test("large writes after small ones keep reusing the same few buffers", () => {
  const gatherer = new AppendBatcher();
  const buffers = new Set<ArrayBufferLike>();
  const inFlight: AppendBatch[] = [];
  let index = 0;
  for (const [writes, bytes] of [
    [50, 100],
    [100, 1_000_000],
    [100, 1_400_000],
  ] as const) {
    for (let i = 0; i < writes; i++) {
      gatherer.add(createWrite(++index, bytes + i), waiter);
      const gathered = gatherer.nextBatch()!;
      buffers.add(gathered.buffer.buffer);
      inFlight.push(gathered);
      if (inFlight.length === 2) gatherer.recycle(inFlight.shift()!);
    }
  }
  assert.ok(buffers.size <= 10, `${buffers.size} buffers`);
});
