import assert from "node:assert/strict";
import { test } from "node:test";
import { ExitError } from "../exit.ts";
import { parseTxn } from "./txn.ts";

const bytes = (text: string): Uint8Array => Uint8Array.from(Buffer.from(text));
/** Converts bytes to text to make diffs readable. */
const plain = (value: unknown): unknown => {
  if (value instanceof Uint8Array) return Buffer.from(value).toString("latin1");
  if (Array.isArray(value)) return value.map(plain);
  if (typeof value !== "object" || value === null) return value;
  return Object.fromEntries(Object.entries(value).map(([name, field]) => [name, plain(field)]));
};

test("the three sections are the comparisons, the success operations and the failure operations", () => {
  const request = parseTxn(
    'value("a") = "1"\nver(b) > 2\ncreate("c d") < 3\nmod(e) != 4\n' +
      "lease(f) = 12ab\n\nput a 2\nget a z\ndel --prefix b\n\nget --prefix b\n",
  );
  assert.deepEqual(plain(request), {
    compare: [
      { key: "a", target: 3, result: 0, value: "1" },
      { key: "b", target: 0, result: 1, version: 2 },
      { key: "c d", target: 1, result: 2, create_revision: 3 },
      { key: "e", target: 2, result: 3, mod_revision: 4 },
      { key: "f", target: 4, result: 0, lease: "00000000000012ab" },
    ],
    success: [
      { request_put: { key: "a", value: "2" } },
      { request_range: { key: "a", range_end: "z" } },
      { request_delete_range: { key: "b", range_end: "c" } },
    ],
    failure: [{ request_range: { key: "b", range_end: "c" } }],
  });
});

test("single-quoted text is one word without escapes, and an apostrophe inside a word does not open a quote", () => {
  const { compare, success } = parseTxn(`value('a b') = 'it"s \\n'\n\nput 'k 1' '{"b": [1, 2]}'\nput it's ''\n`);
  assert.deepEqual(plain(compare), [{ key: "a b", target: 3, result: 0, value: 'it"s \\n' }]);
  assert.deepEqual(plain(success), [
    { request_put: { key: "k 1", value: '{"b": [1, 2]}' } },
    { request_put: { key: "it's", value: "" } },
  ]);
  assert.throws(
    () => parseTxn("\n\nput a 'b c"),
    (error: unknown) => error instanceof ExitError && /line 3.*unterminated quoted string/.test(error.message),
  );
});

test("sections can be empty, and lines can end in CRLF", () => {
  assert.deepEqual(plain(parseTxn("\r\nput a b\r\n")), {
    compare: [],
    success: [{ request_put: { key: "a", value: "b" } }],
    failure: [],
  });
  assert.deepEqual(plain(parseTxn("")), { compare: [], success: [], failure: [] });
  assert.deepEqual(parseTxn("\n\nput a b").failure?.length, 1);
});

test("a double-quoted word can contain arbitrary bytes", () => {
  const { success = [] } = parseTxn(String.raw`
put "a\xff\x00" "q\"\\ \n\té"
put "--prefix" ""`);
  assert.deepEqual([...(success[0]?.request_put?.key ?? [])], [97, 255, 0]);
  assert.deepEqual([...(success[0]?.request_put?.value ?? [])], [...bytes('q"\\ \n\té')]);
  assert.deepEqual(plain(success[1]), { request_put: { key: "--prefix", value: "" } });
});

test("an invalid line is rejected with its line number", () => {
  for (const [text, message] of [
    ["value(a)", /line 1: invalid comparison "value\(a\)"/],
    ["size(a) = 1", /invalid comparison/],
    ["ver(a) = x", /line 1: ver\(\) must be compared with an integer, not "x"/],
    ["ver(a) = -1", /an integer/],
    ["value() = 1", /missing key/],
    ["value(a) = 1 2", /contains whitespace/],
    ["value(a b) = 1", /contains whitespace/],
    ["lease(a) = xyz", /lease ID must be/],
    ["\nput a", /line 2: put requires a key and a value/],
    ["\nput", /missing key/],
    ["\nput a b c", /too many arguments/],
    ["\nget a b c", /too many arguments/],
    ["\nget --prefix a b", /too many arguments/],
    ["\nput --prefix a b", /unknown option --prefix for put/],
    ["\nget --limit a", /unknown option --limit for get/],
    ["\nfly a", /unknown operation "fly"; expected put, get or del/],
    ['\nput "a b', /unterminated quoted string/],
    ["x\n".repeat(10_001), /exceeds 10000 lines/],
  ] as const)
    assert.throws(
      () => parseTxn(text),
      (error: unknown) => error instanceof ExitError && message.test(error.message),
      text.slice(0, 40),
    );
});

test("double quotes have Go's escapes, and what could be misread is rejected", () => {
  const { compare = [], success = [] } = parseTxn(String.raw`VALUE("a") =="b"

PUT a "\a\b\f\r\v\101\377\u00e9\U0001F600"`);
  assert.deepEqual(plain(compare), [{ key: "a", target: 3, result: 0, value: "b" }]);
  assert.deepEqual([...(success[0]?.request_put?.value ?? [])], [7, 8, 12, 13, 11, 65, 255, ...bytes("é😀")]);
  for (const value of [
    String.raw`"C:\data"`,
    String.raw`"\x1"`,
    String.raw`"\ud800"`,
    String.raw`"\400"`,
    String.raw`"\U00110000"`,
  ])
    assert.throws(() => parseTxn(`\nput a ${value}`), /line 2: invalid escape/, value);
  assert.throws(() => parseTxn("value(a) >=b"), /unknown operator >=/);
  assert.throws(() => parseTxn('\ndel a"z"'), /quote is in the middle of a word/);
  assert.throws(() => parseTxn("\nput a “b”"), /typographic quote/);
  assert.throws(() => parseTxn("\n\n\nput a b"), /line 4: a transaction has only three sections/);
});
