import assert from "node:assert/strict";
import { test } from "node:test";
import { AppendGatherer, type Gathered } from "./append-gatherer.ts";
import type { LogWrite } from "../storage.ts";

const waiter = { resolve: (): void => {}, reject: (): void => {} };

function writeOf(index: number, bytes: number): LogWrite {
  return {
    vote: undefined,
    entries: [{ index, term: 1, clockMs: 0, kind: "command", featureLevel: 1, record: new Uint8Array(bytes) }],
  };
}

test("large writes after small ones keep reusing the same few buffers", () => {
  const gatherer = new AppendGatherer();
  const buffers = new Set<ArrayBufferLike>();
  const underWay: Gathered[] = [];
  let index = 0;
  for (const [writes, bytes] of [
    [50, 100],
    [100, 1_000_000],
    [100, 1_400_000],
  ] as const) {
    for (let i = 0; i < writes; i++) {
      gatherer.add(writeOf(++index, bytes + i), waiter);
      const gathered = gatherer.take()!;
      buffers.add(gathered.buffer.buffer);
      underWay.push(gathered);
      if (underWay.length === 2) gatherer.giveBack(underWay.shift()!);
    }
  }
  assert.ok(buffers.size <= 10, `${buffers.size} buffers`);
});
