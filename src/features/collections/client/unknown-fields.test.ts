import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { after, test } from "node:test";
import { type } from "arktype";
import * as v from "valibot";
import { z } from "zod";
import { Engine, EngineError } from "../../../index.ts";
import type { DocumentSchema } from "../../../client/schema.ts";

const engine = await Engine.open({ dataDir: "memory:", thread: "inline", timeoutMs: 60_000 });
after(() => engine.close());

/** Stores a document as a newer replica would, updates it under `schema`, and returns the stored result. */
async function applyUpdate<In, Out>(
  stored: unknown,
  schema: DocumentSchema<In, Out>,
  change: (current: Out) => In,
): Promise<unknown> {
  await engine.put("c/a", JSON.stringify(stored));
  await engine.collection("c", { schema }).update("a", (current) => change(current!));
  return JSON.parse((await engine.get("c/a"))!.text());
}

async function assertAmbiguous(update: Promise<unknown>, reason: RegExp): Promise<void> {
  await assert.rejects(update, (error) => EngineError.is(error, "INVALID_VALUE") && reason.test(error.message));
  const { version } = (await engine.get("c/a"))!;
  await engine.delete("c/a");
  assert.equal(version, 1);
}

test("an update keeps the fields that the schema strips, at any depth", async () => {
  const stored = { logins: 1, plan: "paid", address: { city: "Oslo", zip: "0150" } };
  for (const schema of [
    z.object({ logins: z.number(), address: z.object({ city: z.string() }) }),
    v.object({ logins: v.number(), address: v.object({ city: v.string() }) }),
    type({ logins: "number", address: { city: "string" } }).onDeepUndeclaredKey("delete"),
  ] as DocumentSchema<object>[]) {
    const after = await applyUpdate(stored, schema, () => ({ logins: 2, address: { city: "Bergen" }, notInSchema: true }));
    assert.deepEqual(after, { logins: 2, plan: "paid", address: { city: "Bergen", zip: "0150" } });
  }
});

test("a field that the function removes stays removed, with the unknown fields inside it", async () => {
  const schema = z.object({ note: z.string().optional(), address: z.object({ city: z.string() }).nullish() });
  const stored = { note: "n", plan: "paid", address: { city: "Oslo", zip: "0150" } };
  assert.deepEqual(await applyUpdate(stored, schema, () => ({})), { plan: "paid" });
  assert.deepEqual(await applyUpdate(stored, schema, () => ({ address: null })), { plan: "paid", address: null });
  const mutate = (current: z.infer<typeof schema>): typeof current => (delete current.note, current);
  assert.deepEqual(await applyUpdate(stored, schema, mutate), { plan: "paid", address: stored.address });
});

test("unchanged array elements keep their unknown fields, and a changed one is rejected", async () => {
  const schema = z.array(z.object({ id: z.number() }));
  const [a, b, plain] = [{ id: 1, color: "red" }, { id: 2, color: "blue" }, { id: 3 }];
  assert.deepEqual(await applyUpdate([a, b], schema, (list) => [...list, { id: 4 }]), [a, b, { id: 4 }]);
  assert.deepEqual(await applyUpdate([a, b], schema, (list) => [{ id: 4 }, ...list.toReversed()]), [{ id: 4 }, b, a]);
  assert.deepEqual(await applyUpdate([a, b], schema, (list) => list.slice(1)), [b]);
  assert.deepEqual(await applyUpdate([a, plain], schema, () => [{ id: 1 }, { id: 5 }]), [a, { id: 5 }]);
  await engine.delete("c/a");
  await assertAmbiguous(
    applyUpdate([a, b], schema, () => [{ id: 1 }, { id: 5 }]),
    /was changed or replaced/,
  );
  await assertAmbiguous(
    applyUpdate([a, { ...b, id: 1 }], schema, (list) => list.slice(1)),
    /differ only in unknown fields/,
  );
});

test("a field that a transform consumes is not mistaken for an unknown one", async () => {
  const schema = z
    .object({ nick_name: z.string().optional(), home_address: z.object({ city: z.string() }) })
    .transform((input) => ({ nickName: input.nick_name, homeAddress: input.home_address }));
  const stored = { nick_name: "al", plan: "paid", home_address: { city: "Oslo", zip: "0150" } };
  assert.deepEqual(await applyUpdate(stored, schema, () => ({ home_address: { city: "Bergen" } })), {
    plan: "paid",
    home_address: { city: "Bergen", zip: "0150" },
  });
});

test("an update is rejected if it is ambiguous which fields the schema ignores, or it would not accept them", async () => {
  let calls = 0;
  const unrepeatable = z.object({ n: z.number() }).transform(({ n }) => ({ n, call: calls++ }));
  await engine.delete("c/a");
  await assertAmbiguous(
    applyUpdate({ n: 1, plan: "paid" }, unrepeatable, () => ({ n: 2 })),
    /change the meaning/,
  );
  const union = z.union([z.object({ kind: z.literal("a") }), z.object({ kind: z.literal("b"), size: z.number().optional() })]);
  await assertAmbiguous(
    applyUpdate({ kind: "a", size: 7 }, union, () => ({ kind: "b" as const })),
    /change the meaning/,
  );
});

test("defaults and normalizations do not make untouched elements look changed", async () => {
  const element = z.object({ name: z.string().trim(), count: z.number().default(1) });
  const schema = z.object({ list: z.array(element), n: z.number(), id: z.string().default(randomUUID) });
  const stored = { list: [{ name: " a ", color: "red" }], n: 1, plan: "paid" };
  assert.deepEqual(await applyUpdate(stored, schema, (current) => ({ ...current, n: 2, id: "x" })), {
    list: [{ name: "a", count: 1, color: "red" }],
    n: 2,
    id: "x",
    plan: "paid",
  });
});

test("an update that moves an object with unknown fields is rejected", async () => {
  const item = z.object({ id: z.number() });
  const [a, b] = [
    { id: 1, owner: "ann" },
    { id: 2, owner: "bob" },
  ];
  await engine.delete("c/a");
  const lists = z.object({ todo: z.array(item), done: z.array(item) });
  await assertAmbiguous(
    applyUpdate({ todo: [a], done: [] }, lists, ({ todo }) => ({ todo: [], done: todo })),
    /moved/,
  );
  const named = z.record(z.string(), item);
  await assertAmbiguous(
    applyUpdate({ a }, named, (current) => ({ renamed: current["a"]! })),
    /moved/,
  );
  await assertAmbiguous(
    applyUpdate({ a, b }, named, (current) => ({ a: current["b"]!, b: current["a"]! })),
    /moved/,
  );
  assert.deepEqual(await applyUpdate({ a, b }, named, (current) => ({ ...current, copy: current["a"]! })), {
    a,
    b,
    copy: { id: 1 },
  });
});
