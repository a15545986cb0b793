/**
 * Compares the codecs, JSON mapping and descriptors with another protobuf implementation, using
 * random messages and random bytes.
 */
import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { test } from "node:test";
import { createFileRegistry, fromBinary, fromJson, toBinary, toJson, type FileRegistry, create } from "@bufbuild/protobuf";
import { FileDescriptorProtoSchema, FileDescriptorSetSchema, type FileDescriptorSet } from "@bufbuild/protobuf/wkt";
import * as fc from "fast-check";
import { fileDescriptor } from "./file-descriptors.ts";
import { messageFromJson, messageToJson, parseJson } from "./json-codec.ts";
import { decodeProto, encodeProto } from "./message-codec.ts";
import { PROTO_FILES } from "../schema/tables.generated.ts";
import type { MessageName } from "../schema/messages.ts";
import { messageArbitrary, SERVED_MESSAGES } from "../test/message-arbitraries.ts";
import { repoPath } from "../../../test/support/paths.ts";
import { MalformedMessage } from "./proto-reader.ts";

/** The .proto files are in the source tree. */
const PROTO_DIRECTORY = repoPath("src/wire/proto");

function createRegistry(): FileRegistry {
  const set: FileDescriptorSet = create(FileDescriptorSetSchema, {
    file: PROTO_FILES.map((file) => fromBinary(FileDescriptorProtoSchema, fileDescriptor(file))),
  });
  return createFileRegistry(set);
}

const registry = createRegistry();
const jsonOptions = { useProtoFieldName: true } as const;

for (const name of SERVED_MESSAGES) {
  void test(`${name}: binary and JSON encodings match another implementation`, async () => {
    const schema = registry.getMessage(name)!;
    await fc.assert(
      fc.property(messageArbitrary(name), (message) => {
        const ours = encodeProto(name, message as never);
        const theirs = fromBinary(schema, ours);
        const json = messageToJson(name, decodeProto(name, ours));
        assert.deepEqual(json, toJson(schema, theirs, jsonOptions));
        assert.deepEqual(messageToJson(name, decodeProto(name, toBinary(schema, theirs))), json);
        assert.deepEqual(messageToJson(name, message), json);
        for (const useProtoFieldName of [true, false]) {
          const text = JSON.stringify(toJson(schema, theirs, { useProtoFieldName }));
          assert.deepEqual(messageToJson(name, messageFromJson(name, parseJson(text))), json);
        }
        assert.deepEqual(toBinary(schema, fromJson(schema, json as never)), new Uint8Array(toBinary(schema, theirs)));
      }),
      { numRuns: 40 },
    );
  });
}

/** @guarantee etcd-clients */
void test("invalid bytes are rejected with MalformedMessage", async () => {
  const name = fc.constantFrom(...SERVED_MESSAGES);
  const mutated = name.chain((type) =>
    fc.tuple(
      fc.constant(type),
      messageArbitrary(type),
      fc.array(fc.tuple(fc.nat(), fc.nat({ max: 255 })), { maxLength: 4 }),
      fc.nat(),
    ),
  );
  await fc.assert(
    fc.property(mutated, ([type, message, changes, cut]) => {
      const bytes = Uint8Array.from(encodeProto(type, message as never));
      for (const [offset, byte] of changes) if (bytes.length > 0) bytes[offset % bytes.length] = byte;
      assertDecodesOrRejects(type, bytes.subarray(0, cut % 3 === 0 ? cut % (bytes.length + 1) : bytes.length));
    }),
    { numRuns: 3_000 },
  );
  await fc.assert(
    fc.property(name, fc.uint8Array({ maxLength: 60 }), (type, bytes) => assertDecodesOrRejects(type, bytes)),
    { numRuns: 3_000 },
  );
});

function assertDecodesOrRejects(name: MessageName, bytes: Uint8Array): void {
  try {
    encodeProto(name, decodeProto(name, bytes) as never);
  } catch (error) {
    assert.ok(error instanceof MalformedMessage, String(error));
  }
}

void test("messages nested too deeply are rejected", () => {
  let bytes: Uint8Array = new Uint8Array(0);
  for (let i = 0; i < 250; i++) {
    const inner = bytes;
    const request = encodeProto("etcdserverpb.TxnRequest", {});
    assert.equal(request.length, 0);
    bytes = nested(nested(inner, 4), 2);
  }
  assert.throws(() => decodeProto("etcdserverpb.TxnRequest", bytes), MalformedMessage);
  let json: unknown = {};
  for (let i = 0; i < 250; i++) json = { success: [{ request_txn: json }] };
  assert.throws(() => messageFromJson("etcdserverpb.TxnRequest", json), MalformedMessage);
});

/** Returns a message with `bytes` as field number `field`. */
function nested(bytes: Uint8Array, field: number): Uint8Array {
  const length: number[] = [];
  for (let remaining = bytes.length; ; remaining >>>= 7) {
    length.push(remaining > 0x7f ? (remaining & 0x7f) | 0x80 : remaining);
    if (remaining <= 0x7f) break;
  }
  return Uint8Array.from([field * 8 + 2, ...length, ...bytes]);
}

void test("unknown fields of every wire type are ignored", () => {
  const unknown = [
    [0xa0, 0x06, 0x96, 0x01], // varint
    [0xa1, 0x06, 1, 2, 3, 4, 5, 6, 7, 8], // 64 bits
    [0xa2, 0x06, 3, 0xff, 0xff, 0xff], // bytes
    [0xa3, 0x06, 0x0a, 1, 7, 0xa4, 0x06], // group containing a field
    [0xa5, 0x06, 1, 2, 3, 4], // 32 bits
  ].flat();
  const bytes = Uint8Array.from([...unknown, 0x0a, 1, 0x61, ...unknown, 0x10, 5, ...unknown]);
  assert.deepEqual({ ...decodeProto("v3lockpb.LockRequest", bytes) }, { name: Uint8Array.of(0x61), lease: "0000000000000005" });
});

void test("integers above 2^53 are clamped to 2^53 - 1, while IDs keep all their bits", () => {
  const largest = encodeProto("etcdserverpb.LeaseGrantRequest", { ID: "7fffffffffffffff" });
  // Combine the tag of field 1 with the value of field 2.
  const large = Uint8Array.from([0x08, ...largest.subarray(1)]);
  assert.equal(decodeProto("etcdserverpb.LeaseGrantRequest", large).TTL, Number.MAX_SAFE_INTEGER);
  const smallest = Uint8Array.from([0x08, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x01]);
  assert.equal(decodeProto("etcdserverpb.LeaseGrantRequest", smallest).TTL, Number.MIN_SAFE_INTEGER);
  assert.equal(decodeProto("etcdserverpb.LeaseGrantRequest", largest).ID, "7fffffffffffffff");
  const json = parseJson('{"ID": 9223372036854775807, "TTL": "60", "note": "a \\"quoted\\" 12345678901234567890"}');
  assert.deepEqual({ ...messageFromJson("etcdserverpb.LeaseGrantRequest", json) }, { TTL: 60, ID: "7fffffffffffffff" });
});

interface Definition {
  readonly fileDescriptorProtos?: readonly Uint8Array[];
}

void test("reflection serves the same definitions as the .proto files", () => {
  // This .proto parser is a dependency of @grpc/grpc-js.
  const require = createRequire(createRequire(import.meta.url).resolve("@grpc/grpc-js"));
  const loader = require("@grpc/proto-loader") as {
    loadSync(files: readonly string[], options: object): Readonly<Record<string, Definition>>;
  };
  const definitions = loader.loadSync(
    PROTO_FILES.map(({ name }) => name),
    { includeDirs: [PROTO_DIRECTORY], keepCase: true },
  );
  const parsed = new Map<string, unknown>();
  // Every definition refers to the same few buffers.
  for (const bytes of new Set(Object.values(definitions).flatMap(({ fileDescriptorProtos }) => fileDescriptorProtos ?? []))) {
    const file = decodeProto("google.protobuf.FileDescriptorProto", bytes);
    parsed.set(file.package, comparable(file));
  }
  for (const file of PROTO_FILES) {
    const ours = comparable(decodeProto("google.protobuf.FileDescriptorProto", fileDescriptor(file)));
    assert.deepEqual(parsed.get(file.package), ours, file.name);
  }
});

/** Normalizes a descriptor for comparison. File names may differ, and type names may be relative. */
function comparable(value: unknown, key = ""): unknown {
  if (Array.isArray(value)) {
    const items = value.map((item) => comparable(item)) as { name?: string }[];
    return items.sort((a, b) => ((a.name ?? "") < (b.name ?? "") ? -1 : 1));
  }
  if (key.endsWith("_type") && typeof value === "string") return value.slice(value.lastIndexOf(".") + 1);
  if (key === "type_name") return (value as string).slice((value as string).lastIndexOf(".") + 1);
  if (typeof value !== "object" || value === null) return value;
  const ignored = new Set([
    "json_name",
    "proto3_optional",
    "dependency",
    "oneof_index",
    "oneof_decl",
    ...("package" in value ? ["name"] : []),
  ]);
  const entries = Object.entries(value).filter(([name]) => !ignored.has(name));
  return Object.fromEntries(entries.map(([name, inner]) => [name, comparable(inner, name)]));
}

/** @guarantee hostile-input */
test("ambiguous JSON is rejected", () => {
  const read = (name: MessageName, text: string): unknown => messageFromJson(name, parseJson(text));
  const rejected: readonly (readonly [MessageName, string])[] = [
    ["etcdserverpb.RequestOp", '{"request_put":{"key":"YQ=="},"request_delete_range":{"key":"Yg=="}}'],
    ["etcdserverpb.RequestOp", '{"requestPut":{"key":"YQ=="},"request_put":{"key":"Yg=="}}'],
    ["etcdserverpb.Compare", '{"key":"YQ==","version":1,"value":"YQ=="}'],
    ["etcdserverpb.PutRequest", '{"key":"YQ==","key":"Yg=="}'],
    ["etcdserverpb.PutRequest", '{"key":"YQ==","key" :null}'],
    ["etcdserverpb.PutRequest", '{"key":"YQ==","k\\u0065y":"Yg=="}'],
    ["etcdserverpb.TxnRequest", '{"success":[{"request_put":{"value":"YQ==","value":"Yg=="}}]}'],
    ["etcdserverpb.PutRequest", `${'{"a":'.repeat(5_000)}1${"}".repeat(5_000)}`],
  ];
  for (const [name, text] of rejected) assert.throws(() => read(name, text), MalformedMessage, text.slice(0, 100));
  // These are unambiguous: a name repeated in another object or as a value, and a second member
  // with no value.
  read("etcdserverpb.TxnRequest", '{"success":[{"request_put":{"key":"YQ=="}},{"request_put":{"key":"YQ=="}}]}');
  assert.deepEqual(parseJson('{"a":"b","b":["a","a",{"a":"{"}],"c":"a"}'), { a: "b", b: ["a", "a", { a: "{" }], c: "a" });
  read("etcdserverpb.RequestOp", '{"request_put":null,"request_range":{"key":"YQ=="}}');
});
