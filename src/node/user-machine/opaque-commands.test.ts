import assert from "node:assert/strict";
import { test } from "node:test";
import fc from "fast-check";
import { BATCH_PREFIX_BYTES } from "../../core/batch.ts";
import { ByteWriter } from "../../core/bytes.ts";
import { OPAQUE_RESULTS_BYTES_MAX } from "../limits.ts";
import { OpaqueResultReader, OpaqueBatch, writeOpaqueResult } from "./opaque-commands.ts";
import { ByteStringReader } from "../../core/byte-reader.ts";

const items = fc.array(fc.uint8Array({ maxLength: 3_000 }), { maxLength: 20 });

function readAll(reader: ByteStringReader): Uint8Array[] {
  const commands: Uint8Array[] = [];
  for (let next = reader.next(); next !== undefined; next = reader.next()) commands.push(next);
  return commands;
}

test("commands round-trip after the space reserved for headers", () => {
  fc.assert(
    fc.property(items, fc.constantFrom(0, BATCH_PREFIX_BYTES), (commands, prefixBytes) => {
      const batch = new OpaqueBatch(prefixBytes);
      for (const command of commands) batch.add(command);
      assert.equal(batch.count, commands.length);
      const bytes = batch.finish();
      assert.equal(bytes.byteOffset, 0);
      assert.equal(bytes.byteLength, batch.bytes);
      assert.ok(bytes.buffer.byteLength <= 2 * bytes.byteLength, "a record may not keep a much larger buffer in memory");
      assert.deepEqual(
        readAll(new ByteStringReader(bytes.subarray(prefixBytes))).map((item) => [...item]),
        commands.map((item) => [...item]),
      );
    }),
  );
});

test("the reader returns the complete commands in corrupt bytes and never throws", () => {
  fc.assert(
    fc.property(fc.uint8Array({ maxLength: 200 }), (bytes) => {
      const read = readAll(new ByteStringReader(bytes));
      const total = read.reduce((sum, item) => sum + item.byteLength + 4, 0);
      assert.ok(total <= bytes.byteLength);
    }),
  );
});

test("results and rejections round-trip", () => {
  fc.assert(
    fc.property(
      fc.array(fc.tuple(fc.constantFrom("ok" as const, "rejected" as const), fc.uint8Array()), { maxLength: 20 }),
      (results) => {
        const sink = new ByteWriter();
        sink.f64(17);
        for (const [outcome, bytes] of results) writeOpaqueResult(sink, outcome, bytes);
        const packed = sink.take();
        assert.equal(OpaqueResultReader.indexOf(packed), 17);
        const reader = new OpaqueResultReader(packed, 8);
        for (const [outcome, bytes] of results) {
          const result = reader.next();
          assert.equal(result?.outcome, outcome);
          assert.deepEqual([...(result?.bytes ?? [])], [...bytes]);
        }
        assert.equal(reader.next(), undefined);
      },
    ),
  );
});

test("a result that would exceed the batch's size limit is omitted, and later results are still returned", () => {
  let length = 0;
  const tags: number[] = [];
  const sink = {
    get length() {
      return length;
    },
    u8: (value: number) => tags.push(value),
    u32: () => {},
    raw: (bytes: Uint8Array) => (length += bytes.byteLength),
  };
  const large = new Uint8Array(OPAQUE_RESULTS_BYTES_MAX - 10);
  writeOpaqueResult(sink, "ok", large);
  writeOpaqueResult(sink, "ok", new Uint8Array(11));
  writeOpaqueResult(sink, "ok", new Uint8Array(10));
  assert.deepEqual(tags, [0, 2, 0]);
});
