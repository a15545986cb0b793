import assert from "node:assert/strict";
import { test } from "node:test";
import fc from "fast-check";
import { EngineError } from "../../errors.ts";
import type { BackupDescription } from "./format.ts";
import { readBackup } from "./reader.ts";
import { BackupWriter } from "./writer.ts";

const description: BackupDescription = {
  clusterId: "0a0b0c0d0e0f1011",
  revision: 5,
  compactRevision: 3,
  index: 11,
  clockMs: 1003.5,
  featureLevel: 1,
  writtenBy: "0.2.0",
};

function write(slices: readonly Uint8Array[]): Uint8Array {
  const writer = new BackupWriter();
  const parts = [writer.begin(description), ...slices.map((slice) => writer.slice(slice)), writer.end()];
  const bytes = Buffer.concat(parts);
  assert.equal(writer.bytes, bytes.byteLength);
  assert.equal(bytes.byteLength % 512, 32);
  return bytes;
}

async function* chunks(bytes: Uint8Array, lengths: readonly number[]): AsyncGenerator<Uint8Array> {
  for (let offset = 0, i = 0; offset < bytes.byteLength; i++) {
    const length = lengths.length === 0 ? bytes.byteLength : lengths[i % lengths.length]!;
    yield bytes.subarray(offset, offset + length);
    offset += length;
    if (length === 0) await Promise.resolve();
  }
}

async function read(bytes: Uint8Array, lengths: readonly number[] = []): Promise<readonly Uint8Array[]> {
  const slices: Uint8Array[] = [];
  const summary = await readBackup(chunks(bytes, lengths), {
    begin: (received) => assert.deepEqual(received, description),
    slice: (slice, offset) => {
      assert.deepEqual(Uint8Array.from(slice), Uint8Array.from(bytes.subarray(offset, offset + slice.byteLength)));
      slices.push(Uint8Array.from(slice));
    },
  });
  assert.deepEqual([summary.description, summary.bytes], [description, bytes.byteLength]);
  assert.equal(summary.digest, Buffer.from(bytes.subarray(-32)).toString("hex"));
  return slices;
}

const anySlices = fc.array(fc.uint8Array({ minLength: 1, maxLength: 700 }), { maxLength: 6 });

test("slices round-trip through chunks of any length", async () => {
  await fc.assert(
    fc.asyncProperty(anySlices, fc.array(fc.integer({ min: 0, max: 900 }), { maxLength: 5 }), async (slices, lengths) => {
      const actual = await read(write(slices), lengths.some((length) => length > 0) ? lengths : []);
      assert.deepEqual(
        actual,
        slices.map((slice) => Uint8Array.from(slice)),
      );
    }),
  );
  const full = new Uint8Array(256 << 10).fill(7);
  assert.deepEqual(await read(write([full, full])), [full, full]);
});

test("a modified backup is rejected as CORRUPT, with an offset", async () => {
  const change = fc.record({
    at: fc.nat(),
    by: fc.integer({ min: 0, max: 255 }),
    cut: fc.nat(),
    insert: fc.uint8Array({ maxLength: 20 }),
  });
  await fc.assert(
    fc.asyncProperty(anySlices, change, async (slices, { at, by, cut, insert }) => {
      const original = write(slices);
      const position = at % original.byteLength;
      const changed = Buffer.concat([original.subarray(0, position), insert, original.subarray(position + (cut % 3))]);
      if (changed.byteLength > 0) changed[position % changed.byteLength]! ^= by;
      if (changed.equals(original)) return;
      await assert.rejects(readBackup(chunks(changed, [97]), { begin: () => {}, slice: () => {} }), (error) => {
        assert.ok(EngineError.is(error, "CORRUPT"), String(error));
        assert.ok(error.details.offset >= 0 && error.details.offset <= changed.byteLength);
        return true;
      });
    }),
  );
});

test("if the caller throws, reading stops and the source is closed", async () => {
  let isClosed = false;
  const original = write([Uint8Array.of(1), Uint8Array.of(2)]);
  const from = (async function* () {
    try {
      for (const byte of original) yield Uint8Array.of(byte);
    } finally {
      isClosed = true;
    }
  })();
  const failure = new Error("no");
  await assert.rejects(
    readBackup(from, {
      begin: () => {},
      slice: () => {
        throw failure;
      },
    }),
    failure,
  );
  await from.return();
  assert.ok(isClosed);
});
