import assert from "node:assert/strict";
import { test } from "node:test";
import * as fc from "fast-check";
import { fieldsOf, fieldTypeOf, toJsonName } from "../../wire/schema/messages.ts";
import { methodRows } from "../../wire/schema/services.ts";
import { readJsonRequest, readRequest, type Schema } from "./schema.ts";
import { QUEUE_OPERATIONS, type QueueOperationName } from "../../features/queues/server/queue-operations.ts";
import { MACHINE_SERVER } from "../../features/machines/server/feature.ts";
import { RATE_LIMIT_SERVER } from "../../features/rate-limits/server/feature.ts";

const OPERATIONS = { ...QUEUE_OPERATIONS, ...RATE_LIMIT_SERVER.operations, ...MACHINE_SERVER.operations };
const PROTO_TYPES = { string: "string", integer: "int64", number: "double", boolean: "bool" } as Record<string, string>;

function shapeOfSchema({ type = "string", properties, items }: Schema): unknown {
  if (items !== undefined) return [shapeOfSchema(items)];
  if (properties === undefined) return PROTO_TYPES[type];
  return Object.fromEntries(Object.entries(properties).map(([name, field]) => [name, shapeOfSchema(field)]));
}

function shapeOfMessage(message: string, isRequest: boolean): unknown {
  const fields = fieldsOf(message).map(([field, row]) => {
    const { kind, label, name } = fieldTypeOf(row);
    if (isRequest && kind !== "string" && kind !== "message") assert.equal(label, "optional", `${field} must tell 0 from absent`);
    const shape = kind === "message" ? shapeOfMessage(name, isRequest) : kind;
    return [toJsonName(field), label === "repeated" ? [shape] : shape];
  });
  return Object.fromEntries(fields);
}

void test("the table of operations has the fields of the .proto file", () => {
  const rows = methodRows().filter(([service]) => /^d_engine\.(?:queues|machines)\./.test(service));
  assert.equal(rows.length, Object.keys(OPERATIONS).length);
  for (const [, name, [, request, response]] of rows) {
    const operation = OPERATIONS[name as QueueOperationName];
    assert.deepEqual(shapeOfSchema(operation.request), shapeOfMessage(request, true));
    assert.deepEqual(shapeOfSchema(operation.response), shapeOfMessage(response, false));
  }
});

void test("a payload keeps its source text, whatever surrounds it", async () => {
  const tricky = fc.string({ unit: fc.constantFrom(...'"\\{}[],: data'), minLength: 1 });
  await fc.assert(
    fc.property(fc.oneof(fc.jsonValue(), fc.dictionary(tricky, tricky)), tricky, fc.nat(2), (data, key, indent) => {
      const source = JSON.stringify(data, undefined, indent);
      const body = ` {"data":0,"id":${JSON.stringify(key)},"d\\u0061ta" : ${source} ,"unique":{"key":"data"},"group":"data"}`;
      assert.equal(readJsonRequest(OPERATIONS.Add.body, body)["data"], source);
    }),
  );
});

void test("deep nesting is rejected before it is parsed, and brackets in strings do not count", () => {
  const nested = (depth: number): string => "[".repeat(depth) + "]".repeat(depth);
  const tooDeep = { code: "INVALID_ARGUMENT", message: /nested/ };
  for (const data of [nested(1_001), "[".repeat(1_001)]) {
    assert.throws(() => readJsonRequest(OPERATIONS.Add.body, `{"data":${data}}`), tooDeep);
    assert.throws(() => readRequest(OPERATIONS.Add.body, { data }, "proto"), tooDeep);
  }
  for (const data of [nested(999), JSON.stringify(`"${nested(2_000)}`), `[${"[],".repeat(2_000)}0]`])
    assert.equal(readJsonRequest(OPERATIONS.Add.body, `{"data":${data}}`)["data"], data);
});
