/** Tests the collection guarantees with three real schema libraries. */
import assert from "node:assert/strict";
import type { ClientCase } from "../../../client/test/client-case.ts";
import { hasErrorCode } from "../../../client/test/error-code.ts";
import { type } from "arktype";
import * as v from "valibot";
import { z } from "zod";
import { deserialize, serialize } from "node:v8";
import { EngineError } from "../../../errors.ts";
import type { Client } from "../../../client/client.ts";
import type { DocumentSchema } from "../../../client/schema.ts";

const SCHEMAS: Readonly<Record<string, DocumentSchema<{ age: number }>>> = {
  zod: z.object({ age: z.number() }),
  valibot: v.object({ age: v.number() }),
  arktype: type({ age: "number" }),
};

async function take<T>(count: number, stream: AsyncIterable<T>): Promise<T[]> {
  const items: T[] = [];
  for await (const item of stream) if (items.push(item) === count) break;
  return items;
}

const isAgeError = (error: unknown): boolean =>
  EngineError.is(error, "INVALID_VALUE") && JSON.stringify(error.details.issues[0]?.path) === '["age"]';

async function useDocuments(client: Client, name: string, schema: DocumentSchema<{ age: number }>): Promise<void> {
  const users = client.collection(name, { schema });
  assert.deepEqual([await users.create("ann", { age: 1 }), await users.create("ann", { age: 9 })], [true, false]);
  const watch = users.watch({ initial: true });
  await watch.ready();
  const view = await users.view();
  const changes = view.watchChanges();
  const older = await users.update("ann", (ann) => ({ age: ann!.age + 1 }));
  assert.deepEqual([older?.value, older], [{ age: 2 }, await users.get("ann")]);
  assert.deepEqual(await users.update("ann", () => undefined), older);
  await users.put("bob", { age: 3 });
  assert.deepEqual(await take(9, users.scan()), [older, await users.get("bob")]);
  const locked = client.collection(`locked-${name}`, { schema });
  await client.withLock(locked.key("ann"), async () => assert.deepEqual(await take(9, locked.scan()), []));
  assert.deepEqual((await users.list({ cursor: (await users.list({ limit: 1 })).cursor })).items, [await users.get("bob")]);

  const bad = { age: "old" } as never;
  for (const method of ["put", "create", "putOp"] as const) await assert.rejects(users[method]("cy", bad), isAgeError);
  await assert.rejects(
    users.update("ann", () => bad),
    isAgeError,
  );
  await client.put(users.key("bob"), JSON.stringify(bad));
  await assert.rejects(users.get("bob"), isAgeError);
  await assert.rejects(take(9, users.scan()), isAgeError);
  await client.put(users.key("bob"), "no JSON");

  const { revision } = await client.txn({
    compare: [{ key: users.key("ann"), modRevision: older!.modRevision }],
    success: [users.deleteOp("ann"), await users.putOp("cy", { age: 4 })],
  });
  await view.waitForRevision(revision);
  assert.deepEqual([[...view], view.size, view.get("bob")], [[await users.get("cy")], 1, undefined]);
  const events = await take(7, watch);
  assert.equal(events.map(({ kind }) => kind).join(" "), "put put put invalid invalid delete put");
  assert.deepEqual(await take(6, changes), events.slice(1));
  assert.deepEqual([await users.delete("cy"), await users.delete("cy")], [true, false]);
  await view.close();
}

export const collectionSuite: readonly ClientCase[] = [
  ...Object.entries(SCHEMAS).map(([library, schema]) => ({
    /** @guarantee views */
    name: `a collection validates what it writes, reads, watches and views with ${library}`,
    run: (client: Client) => useDocuments(client, library, schema),
  })),
  {
    /** @guarantee views */
    name: "a collection applies defaults and transforms once, and rejects what could not be read back",
    run: async (client) => {
      let serials = 0;
      const schema = z.object({ serial: z.number().default(() => ++serials), note: z.string().optional() });
      await client.collection("orders", { schema }).put("a", { note: undefined, secret: "x" } as { note: undefined });
      assert.equal((await client.get("orders/a"))?.text(), '{"serial":1}');
      const texts = client.collection("texts", { schema: v.pipe(v.string(), v.transform(Number)) });
      // @ts-expect-error A collection takes the input of its schema.
      await assert.rejects(texts.put("a", 1), hasErrorCode("INVALID_VALUE"));
      assert.equal((await texts.update("a", () => "7"))?.value.toFixed(1), "7.0");
      const doubled = client.collection("doubled", { schema: z.number().transform((n) => Promise.resolve(2 * n)) });
      await doubled.put("a", 2);
      assert.equal((await doubled.get("a"))?.value, 4);
      await assert.rejects(client.collection("dates", { schema: z.date() }).put("a", new Date(0)), hasErrorCode("INVALID_VALUE"));
      await assert.rejects(doubled.get(""), hasErrorCode("INVALID_ARGUMENT"));
      assert.throws(() => client.collection("none", { schema: {} as never }), hasErrorCode("INVALID_ARGUMENT"));
    },
  },
  {
    /** @guarantee views */
    name: "a collection's view cannot be mutated through the values that it returns",
    run: async (client) => {
      const schema = z.object({ days: z.array(z.date()), tags: z.set(z.string()) });
      const plans = client.collection("plans", { schema, prefix: "plan:", codec: { encode: serialize, decode: deserialize } });
      const plan = { days: [new Date(0)], tags: new Set(["x"]) };
      await plans.put("a", plan);
      assert.equal(await client.count({ prefix: "plan:" }), 1);
      const view = await plans.view();
      for (const { value } of [view.get("a")!, ...view]) {
        value.days.pop()!.setTime(5);
        value.tags.clear();
      }
      assert.deepEqual(view.get("a")?.value, plan);
      await view.close();
    },
  },
];
