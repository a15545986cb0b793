import assert from "node:assert/strict";
import { test } from "node:test";
import { runInNewContext } from "node:vm";
import { openCluster } from "../features/queues/test/queue-fixture.ts";

const ANY_VALUE = { "~standard": { version: 1, vendor: "test", validate: (value: unknown) => ({ value }) } } as const;

class Account {
  readonly #balance = 5;

  balance(): number {
    return this.#balance;
  }
}

test("every feature that stores JSON rejects a value that JSON would change", async (context) => {
  const engine = (await openCluster(context, { nodes: 1 })).engine("n1");
  const writes: readonly ((value: unknown) => Promise<unknown>)[] = [
    (value) => engine.cache("c").set("a", value),
    (value) => engine.cache("loaded").getOrLoad("a", () => value),
    (value) => engine.channel("c").publish(value),
    (value) => engine.collection("c/", { schema: ANY_VALUE }).put("a", value),
    (value) => engine.queue("q").add(value),
  ];
  for (const write of writes) {
    for (const lost of [new Map([[1, 2]]), new Set([1]), Number.NaN, Buffer.from("a"), () => {}, new Account()])
      await assert.rejects(write({ lost }), { code: /^INVALID_/, message: / at lost would be lost/ });
    await write({ kept: [1, "a", null, new Date(0)], absent: undefined, foreign: runInNewContext("({})") as unknown });
  }
});
