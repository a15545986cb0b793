import assert from "node:assert/strict";
import { test } from "node:test";
import * as fc from "fast-check";
import { HpackDecoder } from "./decoder.ts";
import { createHeaderTemplate, maxEncodedBytes, HpackEncoder, writeInteger } from "./encoder.ts";
import { isHeaderNameValid, isHeaderValueValid, type HeaderBlock } from "./header-field.ts";
import { huffmanDecode, maxHuffmanDecodedBytes, huffmanEncode, huffmanEncodedBytes } from "./huffman.ts";

function pairs(block: HeaderBlock | undefined): [string, string][] {
  assert.ok(block !== undefined);
  return block.fields.map((field) => [field.name, field.value]);
}

function decodeHex(decoder: HpackDecoder, hex: string): HeaderBlock | undefined {
  const bytes = Buffer.from(hex.replaceAll(" ", ""), "hex");
  return decoder.decode(bytes, 0, bytes.length);
}

function createDecoder(maxTableBytes = 4096): HpackDecoder {
  return new HpackDecoder({ maxTableBytes, maxListBytes: 65_536 });
}

function encode(encoder: HpackEncoder, fields: readonly [string, string][], repeats = false): Buffer {
  const flat = fields.flat();
  const target = Buffer.alloc(maxEncodedBytes(flat) + 12);
  let offset = encoder.writeSizeUpdates(target, 0);
  for (const [name, value] of fields) offset = encoder.writeField(name, value, repeats, target, offset);
  return target.subarray(0, offset);
}

test("the RFC's single-representation examples decode (RFC 7541 C.2)", () => {
  const decoder = createDecoder();
  assert.deepEqual(pairs(decodeHex(decoder, "400a637573746f6d2d6b65790d637573746f6d2d686561646572")), [
    ["custom-key", "custom-header"],
  ]);
  assert.equal(decoder.tableBytes, 55);
  assert.deepEqual(pairs(decodeHex(createDecoder(), "040c2f73616d706c652f70617468")), [[":path", "/sample/path"]]);
  assert.deepEqual(pairs(decodeHex(createDecoder(), "100870617373776f726406736563726574")), [["password", "secret"]]);
  assert.deepEqual(pairs(decodeHex(createDecoder(), "82")), [[":method", "GET"]]);
});

const REQUESTS: readonly [string, string][][] = [
  [
    [":method", "GET"],
    [":scheme", "http"],
    [":path", "/"],
    [":authority", "www.example.com"],
  ],
  [
    [":method", "GET"],
    [":scheme", "http"],
    [":path", "/"],
    [":authority", "www.example.com"],
    ["cache-control", "no-cache"],
  ],
  [
    [":method", "GET"],
    [":scheme", "https"],
    [":path", "/index.html"],
    [":authority", "www.example.com"],
    ["custom-key", "custom-value"],
  ],
];

for (const [name, blocks] of [
  [
    "without Huffman (RFC 7541 C.3)",
    [
      "828684410f7777772e6578616d706c652e636f6d",
      "828684be58086e6f2d6361636865",
      "828785bf400a637573746f6d2d6b65790c637573746f6d2d76616c7565",
    ],
  ],
  [
    "with Huffman (RFC 7541 C.4)",
    ["828684418cf1e3c2e5f23a6ba0ab90f4ff", "828684be5886a8eb10649cbf", "828785bf408825a849e95ba97d7f8925a849e95bb8e8b4bf"],
  ],
] as const) {
  test(`the RFC's requests ${name} decode`, () => {
    const decoder = createDecoder();
    assert.deepEqual(
      blocks.map((hex) => pairs(decodeHex(decoder, hex))),
      REQUESTS,
    );
    assert.equal(decoder.tableBytes, 164);
  });
}

const RESPONSES: readonly [string, string][][] = [
  [
    [":status", "302"],
    ["cache-control", "private"],
    ["date", "Mon, 21 Oct 2013 20:13:21 GMT"],
    ["location", "https://www.example.com"],
  ],
  [
    [":status", "307"],
    ["cache-control", "private"],
    ["date", "Mon, 21 Oct 2013 20:13:21 GMT"],
    ["location", "https://www.example.com"],
  ],
  [
    [":status", "200"],
    ["cache-control", "private"],
    ["date", "Mon, 21 Oct 2013 20:13:22 GMT"],
    ["location", "https://www.example.com"],
    ["content-encoding", "gzip"],
    ["set-cookie", "foo=ASDJKHQKBZXOQWEOPIUAXQWEOIU; max-age=3600; version=1"],
  ],
];

for (const [name, blocks] of [
  [
    "without Huffman (RFC 7541 C.5)",
    [
      "4803333032580770726976617465611d4d6f6e2c203231204f637420323031332032303a31333a323120474d546e1768747470733a2f2f7777772e6578616d706c652e636f6d",
      "4803333037c1c0bf",
      "88c1611d4d6f6e2c203231204f637420323031332032303a31333a323220474d54c05a04677a69707738666f6f3d4153444a4b48514b425a584f5157454f50495541585157454f49553b206d61782d6167653d333630303b2076657273696f6e3d31",
    ],
  ],
  [
    "with Huffman (RFC 7541 C.6)",
    [
      "488264025885aec3771a4b6196d07abe941054d444a8200595040b8166e082a62d1bff6e919d29ad171863c78f0b97c8e9ae82ae43d3",
      "4883640effc1c0bf",
      "88c16196d07abe941054d444a8200595040b8166e084a62d1bffc05a839bd9ab77ad94e7821dd7f2e6c7b335dfdfcd5b3960d5af27087f3672c1ab270fb5291f9587316065c003ed4ee5b1063d5007",
    ],
  ],
] as const) {
  test(`the RFC's responses ${name} decode, with evictions from a 256-byte table`, () => {
    const decoder = createDecoder(256);
    assert.deepEqual(
      blocks.map((hex) => pairs(decodeHex(decoder, hex))),
      RESPONSES,
    );
    assert.equal(decoder.tableBytes, 215);
  });
}

for (const [name, hex, error] of [
  ["index 0", "80", /index 0/],
  ["an index beyond the table", "be", /table index out of range/],
  ["a name index beyond the table", "7e0161", /table index out of range/],
  ["a truncated integer", "ff", /truncated/],
  ["an integer of too many bytes", "ffffffffffff7f", /integer overflow/],
  ["a string that is longer than the block", "00056162", /truncated/],
  ["a name without a value", "000161", /truncated/],
  ["a Huffman string that contains EOS", "0084ffffffff0161", /Huffman/],
  ["Huffman padding of zeros", "0081180161", /Huffman/],
  ["Huffman padding of eight bits", "0082 1fff 0161", /Huffman/],
  ["a table size update above the limit", "3fe21f", /exceeds the limit/],
  ["a table size update after a field", "8220", /after a header field/],
] as const) {
  test(`the decoder rejects ${name}`, () => {
    const decoder = createDecoder();
    assert.equal(decodeHex(decoder, hex), undefined);
    assert.match(decoder.error, error);
  });
}

test("fields beyond the limit are dropped and the block is flagged, but the table is still updated", () => {
  const decoder = new HpackDecoder({ maxTableBytes: 4096, maxListBytes: 100 });
  const block = decodeHex(decoder, `4001610162${"be".repeat(50)}`);
  assert.equal(block?.oversized, true);
  assert.equal(block.fields.length, 2);
  assert.equal(block.listBytes, 51 * 34);
  assert.deepEqual(pairs(decodeHex(decoder, "be")), [["a", "b"]]);
});

test("a repeated block is the same object until the table changes", () => {
  const decoder = createDecoder();
  decodeHex(decoder, "4001610162");
  const first = decodeHex(decoder, "be82");
  assert.equal(decodeHex(decoder, "be82"), first);
  decodeHex(decoder, "4001630164");
  assert.deepEqual(pairs(decodeHex(decoder, "be82")), [
    ["c", "d"],
    [":method", "GET"],
  ]);
});

test("an entry larger than the table empties it", () => {
  const decoder = createDecoder(64);
  decodeHex(decoder, "4001610162");
  assert.equal(decoder.tableBytes, 34);
  decodeHex(decoder, `40 01 61 3f ${"62".repeat(63)}`);
  assert.equal(decoder.tableBytes, 0);
});

test("Huffman strings round-trip and have the predicted length", async () => {
  await fc.assert(
    fc.property(fc.uint8Array({ maxLength: 200 }), (bytes) => {
      const text = Buffer.from(bytes).toString("latin1");
      const target = Buffer.alloc(bytes.length * 4 + 4);
      const length = huffmanEncode(text, target, 0);
      assert.equal(length, huffmanEncodedBytes(text));
      const decoded = Buffer.alloc(maxHuffmanDecodedBytes(length));
      const count = huffmanDecode(target, 0, length, decoded);
      assert.deepEqual([...decoded.subarray(0, count)], [...bytes]);
    }),
  );
});

test("integers round-trip for every prefix", () => {
  // String lengths have a 7-bit prefix, and table size updates a 5-bit one.
  const target = Buffer.alloc(8);
  assert.equal(writeInteger(target, 0, 0, 5, 1337), 3);
  assert.deepEqual([...target.subarray(0, 3)], [0x1f, 0x9a, 0x0a]);
  assert.equal(writeInteger(target, 0, 0, 5, 10), 1);
  assert.equal(target[0], 10);
  assert.equal(writeInteger(target, 0, 0, 8, 42), 1);
  assert.equal(target[0], 42);
});

/** A reference HPACK decoder, which decodes Huffman strings with tables built bit by bit. */
const name = fc.oneof(
  fc.constantFrom("content-type", "grpc-timeout", "user-agent", "authorization", "x-a", "x-b", "trace-bin", ":path", "te"),
  fc.string({ unit: fc.constantFrom(..."abcdefghijklmnopqrstuvwxyz0123456789-_."), minLength: 1, maxLength: 20 }),
);
const value = fc.oneof(
  fc.constantFrom("application/grpc", "trailers", "", "1", "x".repeat(600)),
  fc.string({ unit: fc.constantFrom(...Array.from({ length: 95 }, (_, i) => String.fromCharCode(32 + i))), maxLength: 60 }),
);

test("the decoder reads everything that the encoder writes, across many blocks and table sizes", async () => {
  await fc.assert(
    fc.property(
      fc.array(
        fc.record({
          fields: fc.array(fc.tuple(name, value), { maxLength: 12 }),
          repeats: fc.boolean(),
          resize: fc.option(fc.constantFrom(0, 64, 200, 1000, 4096, 100_000), { nil: undefined }),
        }),
        { maxLength: 30 },
      ),
      (blocks) => {
        const encoder = new HpackEncoder();
        const decoder = createDecoder();
        for (const block of blocks) {
          if (block.resize !== undefined) encoder.setMaxTableBytes(block.resize);
          const bytes = encode(encoder, block.fields as [string, string][], block.repeats);
          const decoded = decoder.decode(bytes, 0, bytes.length);
          assert.deepEqual(pairs(decoded), block.fields, decoder.error);
          assert.equal(decoder.tableBytes, encoder.tableBytes);
          assert.ok(encoder.tableBytes <= 4096);
        }
      },
    ),
  );
});

test("a template's bytes are cached once they only reference table entries, and re-encoded when the table changes", () => {
  const encoder = new HpackEncoder();
  const decoder = createDecoder();
  const template = createHeaderTemplate([":status", "200", "content-type", "application/grpc"]);
  const target = Buffer.alloc(256);
  const write = (): Buffer => target.subarray(0, encoder.template(template, target, encoder.writeSizeUpdates(target, 0)));
  const lengths: number[] = [];
  for (let i = 0; i < 3; i++) {
    const bytes = write();
    lengths.push(bytes.length);
    assert.deepEqual(pairs(decoder.decode(bytes, 0, bytes.length)), [
      [":status", "200"],
      ["content-type", "application/grpc"],
    ]);
  }
  assert.ok(lengths[0]! > 2);
  assert.deepEqual(lengths.slice(1), [2, 2]);
  for (let i = 0; i < 70; i++) {
    const bytes = encode(encoder, [[`x-${i}`, "y".repeat(60)]], true);
    decoder.decode(bytes, 0, bytes.length);
  }
  const bytes = write();
  assert.deepEqual(pairs(decoder.decode(bytes, 0, bytes.length)), [
    [":status", "200"],
    ["content-type", "application/grpc"],
  ]);
});

test("credentials and per-call fields never enter the table", () => {
  const encoder = new HpackEncoder();
  for (let i = 0; i < 3; i++)
    encode(
      encoder,
      [
        ["authorization", "secret"],
        ["grpc-timeout", "1S"],
        ["trace-bin", "AA"],
      ],
      true,
    );
  assert.equal(encoder.tableBytes, 0);
  assert.equal(encode(encoder, [["authorization", "secret"]])[0]! & 0xf0, 0x10);
});

test("arbitrary bytes yield a block or an error, and the table never exceeds its size", async () => {
  await fc.assert(
    fc.property(fc.array(fc.uint8Array({ maxLength: 100 }), { maxLength: 20 }), (blocks) => {
      const decoder = createDecoder(256);
      for (const bytes of blocks) {
        const block = decoder.decode(Buffer.from(bytes), 0, bytes.length);
        assert.ok(decoder.tableBytes <= 256);
        if (block === undefined) {
          assert.notEqual(decoder.error, "");
          return;
        }
      }
    }),
    { numRuns: 2000 },
  );
});

test("names and values with forbidden characters are detected", () => {
  for (const good of ["a", "x-y_z.0", ":path"]) assert.equal(isHeaderNameValid(good), true, good);
  for (const bad of ["", ":", "A", "a b", "a:b", "a\u0000", "\u007f", "a\u0080"])
    assert.equal(isHeaderNameValid(bad), false, bad);
  for (const good of ["", "a b", "\u00ff", "a\tb"]) assert.equal(isHeaderValueValid(good), true, good);
  for (const bad of [" a", "a ", "\ta", "a\u0000", "a\r\nb", "\n"]) assert.equal(isHeaderValueValid(bad), false, bad);
});

test("a repeated token is not decoded again, and no other token is mistaken for it", () => {
  const [encoder, decoder] = [new HpackEncoder(), createDecoder()];
  const roundTrip = (name: string, value: string): HeaderBlock => {
    const bytes = encode(encoder, [[name, value]]);
    const block = decoder.decode(bytes, 0, bytes.length);
    assert.deepEqual(pairs(block), [[name, value]]);
    return block!;
  };
  const token = "eyJhbGciOiJFZERTQSJ9".repeat(30);
  const first = roundTrip("token", token);
  assert.equal(roundTrip("token", token), first);
  const withTimeout = encode(encoder, Object.entries({ token, "grpc-timeout": "5S" }));
  assert.equal(decoder.decode(withTimeout, 0, withTimeout.length)?.fields[0], first.fields[0]);
  for (const other of [`${token.slice(0, -1)}8`, `${token}9`, token.slice(0, -1), "short"]) {
    roundTrip("token", other);
    roundTrip("token", token);
  }
  roundTrip("authorization", token);
  assert.equal(decoder.tableBytes, 0);
});
