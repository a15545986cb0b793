/** The conformance suite for ObjectStore implementations. It cannot show that objects survive a crash or a failover. */
import { deepStrictEqual, ok, rejects, strictEqual } from "node:assert";
import { randomBytes, randomUUID } from "node:crypto";
import { setImmediate } from "node:timers/promises";
import type { ObjectStore } from "../client/backup-access.ts";
import { equalBytes } from "../core/bytes.ts";
import { createNodeClock } from "../host/time/node-clock.ts";
import { createNodeRandom } from "../host/node-random.ts";
import type { SuiteCase } from "../storage/log-store-suite.ts";

/**
 * Creates test cases for any test runner. Each call of `open` must return another client of the same store.
 * The cases leave about 1,300 objects and 10 MB under `conformance/`.
 *
 * @experimental
 * @example
 * for (const { name, run } of objectStoreSuite(() => new AzureStore(container))) test(name, run);
 */
export function objectStoreSuite(open: () => ObjectStore | Promise<ObjectStore>): readonly SuiteCase[] {
  return Object.entries(CASES).map(([name, check]) => ({
    name,
    run: async () => check(await open(), await open(), `conformance/${randomUUID()}/`),
  }));
}

const CASES: Readonly<Record<string, (a: ObjectStore, b: ObjectStore, root: string) => Promise<void>>> = {
  "an object is created once, and again after it was deleted": async (a, b, root) => {
    const name = `${root}a`;
    for (const bytes of [randomBytes(2_000).subarray(7, 1_999), Uint8Array.of(0)]) {
      await a.delete(name);
      deepStrictEqual([await b.get(name), await b.has(name), await list(b, root)], [undefined, false, []]);
      deepStrictEqual(
        [await a.create(name, bytes), await b.create(name, Uint8Array.of(1)), await b.has(name)],
        [true, false, true],
      );
      ok(isEqual(await b.get(name), bytes), "get() must return the bytes of the first create()");
    }
  },
  "a large object appears whole or not at all": async (a, b, root) => {
    const name = `${root}large`;
    const bytes = randomBytes(9 << 20);
    const write = { isDone: false };
    const read = async (): Promise<void> => {
      for (; !write.isDone; await setImmediate())
        ok(isEqual((await b.get(name)) ?? bytes, bytes), "get() returned a partial object");
    };
    await Promise.all([a.create(name, bytes).finally(() => (write.isDone = true)), read()]);
    ok(isEqual(await b.get(name), bytes), "get() must return the whole object");
  },
  "a listing has exactly the objects under its prefix, however many": async (a, b, root) => {
    const names = Array.from({ length: 1_100 }, (_, at) => `${root}a_b/${at % 2 === 0 ? "" : "c/"}${at}.x-y`).sort();
    const queue = [...names, `${root}axb/1`, `${root}a_bc`, `${root}a_b0/1`].values();
    const write = async (): Promise<void> => {
      for (const name of queue) await a.create(name, new Uint8Array(name.length));
    };
    await Promise.all(Array.from({ length: 8 }, write));
    deepStrictEqual(
      await list(b, `${root}a_b/`),
      names.map((name) => `${name} ${name.length}`),
    );
  },
  "of racing writers exactly one wins, and each then reads the winner": async (a, b, root) => {
    for (let round = 0; round < 20; round++) {
      const write = async (writer: number): Promise<readonly [boolean, number | undefined]> => {
        const store = writer % 2 === 0 ? a : b;
        const name = `${root}${round}`;
        const create = (): Promise<boolean> => store.create(name, Uint8Array.of(writer));
        // A server may reject the loser of a race, and expect a retry.
        return [await create().catch(create), (await store.get(name))?.[0]];
      };
      const outcomes = await Promise.all(Array.from({ length: 8 }, (_, writer) => write(writer)));
      const winner = outcomes.findIndex(([isCreated]) => isCreated);
      deepStrictEqual(
        outcomes,
        outcomes.map((_, writer) => [writer === winner, winner]),
      );
    }
  },
  "of two writes that overlap only one wins": async (bucket) => {
    const { StoreProbe } = await import("../discovery/tools.ts");
    strictEqual(await new StoreProbe({ bucket, clock: createNodeClock(), random: createNodeRandom() }).run(), undefined);
  },
  "if the store has an epoch, its clients agree on it, and a read in another epoch rejects": async (a, b, root) => {
    const [epoch, other] = await Promise.all([a.readEpoch?.(), b.readEpoch?.()]);
    deepStrictEqual([other, await a.get(`${root}a`, epoch)], [epoch, undefined]);
    if (epoch !== undefined) await rejects(a.get(`${root}a`, `${epoch}0`));
  },
};

function isEqual(actual: Uint8Array | undefined, expected: Uint8Array): boolean {
  return actual !== undefined && equalBytes(actual, expected);
}

async function list(store: ObjectStore, prefix: string): Promise<readonly string[]> {
  const objects: string[] = [];
  await store.list(prefix, ({ name, bytes }) => objects.push(`${name} ${bytes}`));
  return objects.sort();
}
