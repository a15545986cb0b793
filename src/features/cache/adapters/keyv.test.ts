import assert from "node:assert/strict";
import { test } from "node:test";
import { shortened } from "../../../client/scope/record-names.ts";
import { openCluster } from "../../queues/test/queue-fixture.ts";
import { createKeyvStore } from "./keyv.ts";

test("no key collides with the hash of a long one, and the iterator yields short keys as they were written", async (context) => {
  const store = createKeyvStore((await openCluster(context)).engine("n1"));
  const long = "x".repeat(2_000);
  // The last is too long only once it is escaped.
  const keys = [long, shortened(long), `#${shortened(long)}`, "#", "#general", "#".repeat(1_023)];
  for (const [at, key] of keys.entries()) await store.set(key, at);
  assert.deepEqual(await store.getMany(keys), [0, 1, 2, 3, 4, 5]);
  const listed: string[] = [];
  for await (const [key, at] of store.iterator<number>()) listed[at] = key;
  assert.deepEqual(listed.slice(1, 5), keys.slice(1, 5));
});

test("a value that is too large does not leave the old one to be served", async (context) => {
  const store = createKeyvStore((await openCluster(context)).engine("n1"));
  await store.set("page", "old");
  await assert.rejects(store.set("page", "x".repeat(2 << 20)), { code: "INVALID_ARGUMENT" });
  assert.equal(await store.get("page"), undefined);
});
