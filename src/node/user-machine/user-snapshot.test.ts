import assert from "node:assert/strict";
import { test } from "node:test";
import fc from "fast-check";
import { UserRestorer, UserSnapshotReader, UserSnapshotSource } from "./user-snapshot.ts";

const frozenClock = (): number => 0;

async function readAll(source: UserSnapshotSource, sliceBytes: number): Promise<Uint8Array> {
  const slices: Uint8Array[] = [];
  for (let slice = await source.read(sliceBytes); slice !== undefined; slice = await source.read(sliceBytes)) {
    assert.ok(slice.byteLength <= sliceBytes);
    slices.push(slice);
  }
  return new Uint8Array(Buffer.concat(slices)); // A Buffer's slice() would be a view.
}

function decodeInChunks(
  bytes: Uint8Array,
  cuts: readonly number[],
): { readonly payload: Uint8Array; readonly problem: string | undefined } {
  const reader = new UserSnapshotReader();
  const parts: Uint8Array[] = [];
  let offset = 0;
  for (const cut of [...cuts, bytes.byteLength]) {
    const part = reader.write(bytes.subarray(offset, Math.min(bytes.byteLength, offset + cut)));
    if (typeof part === "string") return { payload: Buffer.concat(parts), problem: part };
    parts.push(part.slice());
    offset = Math.min(bytes.byteLength, offset + cut);
  }
  return { payload: Buffer.concat(parts), problem: reader.finish() };
}

async function* toAsyncIterable(chunks: readonly Uint8Array[]): AsyncGenerator<Uint8Array> {
  for (const chunk of chunks) yield await Promise.resolve(chunk);
}

const chunksArbitrary = fc.array(fc.uint8Array({ maxLength: 60 }), { maxLength: 10 });

test("a state machine gets its own bytes back, however they were chunked and sliced", async () => {
  await fc.assert(
    fc.asyncProperty(
      chunksArbitrary,
      fc.integer({ min: 12, max: 80 }),
      fc.array(fc.integer({ min: 0, max: 40 })),
      fc.boolean(),
      async (chunks, sliceBytes, cuts, isAsync) => {
        const source = new UserSnapshotSource(isAsync ? toAsyncIterable(chunks) : chunks, frozenClock);
        const { payload, problem } = decodeInChunks(await readAll(source, sliceBytes), cuts);
        assert.equal(problem, undefined);
        assert.deepEqual([...payload], [...Buffer.concat(chunks)]);
      },
    ),
  );
});

test("a stream that is truncated, corrupted or of another kind is rejected", async () => {
  const bytes = await readAll(new UserSnapshotSource([new Uint8Array([1, 2, 3, 4, 5])], frozenClock), 64);
  assert.equal(decodeInChunks(bytes, []).problem, undefined);
  for (let length = 0; length < bytes.byteLength; length++)
    assert.notEqual(decodeInChunks(bytes.subarray(0, length), []).problem, undefined, `truncated to ${length}`);
  for (let offset = 0; offset < bytes.byteLength; offset++) {
    const corrupted = bytes.slice();
    corrupted[offset]! ^= 1;
    assert.notEqual(decodeInChunks(corrupted, []).problem, undefined, `corrupted at ${offset}`);
    const restorer = new UserRestorer();
    assert.notEqual(restorer.write(corrupted) ?? restorer.finish(), undefined);
  }
  assert.match(decodeInChunks(new Uint8Array(20), []).problem ?? "", /not a snapshot of a custom state machine/);
  const newer = bytes.slice();
  newer[4] = 2;
  assert.match(decodeInChunks(newer, []).problem ?? "", /unsupported snapshot version 2/);
});

test("the first chunk is requested immediately, so that a generator copies its state in time", async () => {
  const state = ["a"];
  function* snapshot(): Generator<Uint8Array> {
    const copy = state.slice();
    for (const item of copy) yield new TextEncoder().encode(item);
  }
  const source = new UserSnapshotSource(snapshot(), frozenClock);
  state.push("b");
  assert.equal(Buffer.from(decodeInChunks(await readAll(source, 64), []).payload).toString(), "a");
});

test("a slow source returns the bytes that it has so far", async () => {
  let now = 0;
  const source = new UserSnapshotSource([new Uint8Array(10), new Uint8Array(10)], () => (now += 5));
  assert.equal((await source.read(100))?.byteLength, 18);
  assert.equal((await source.read(100))?.byteLength, 10);
});

test("a snapshot of the wrong type is an error, and canceling a source closes its generator", async () => {
  assert.throws(() => new UserSnapshotSource(undefined as never, frozenClock), /did not return an iterable/);
  await assert.rejects(new UserSnapshotSource(["text"] as never, frozenClock).read(100), /not a Uint8Array/);
  let closeCount = 0;
  function* snapshot(): Generator<Uint8Array> {
    try {
      for (;;) yield new Uint8Array(10);
    } finally {
      closeCount++;
    }
  }
  const source = new UserSnapshotSource(snapshot(), frozenClock);
  await source.read(15);
  source.cancel();
  source.cancel();
  assert.equal(closeCount, 1);
  assert.equal(await source.read(15), undefined);
});
