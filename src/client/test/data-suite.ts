/** Data guarantees that hold with every server, including etcd. */
import assert from "node:assert/strict";
import type { ClientCase } from "./client-case.ts";
import { hasErrorCode } from "./error-code.ts";
import { collectionSuite } from "../../features/collections/test/collection-suite.ts";
import { namespaceSuite } from "./namespace-suite.ts";
import { viewSuite } from "./view-suite.ts";

export const dataSuite: readonly ClientCase[] = [
  ...viewSuite,
  ...collectionSuite,
  ...namespaceSuite,
  {
    /** @guarantee contended-keys */
    name: "500 concurrent updates of one key call their functions 500 times, and none is rejected",
    run: async (client) => {
      const versions: number[] = [];
      const update = (_: unknown, i: number): Promise<unknown> =>
        (i % 2 === 0 ? client : client.namespace("queue/")).update(i % 2 === 0 ? "queue/n" : "n", (kv) => {
          versions.push(kv?.version ?? 0);
          return String(Number(kv?.text() ?? 0) + 1);
        });
      await Promise.all(Array.from({ length: 500 }, update));
      assert.deepEqual(versions, [...Array.from({ length: 500 }).keys()]);
      assert.equal((await client.get("queue/n"))?.text(), "500");
    },
  },
  {
    name: "an update that hangs, throws or aborts does not block the next one",
    run: async (client) => {
      const stop = new AbortController();
      const hanging = client.update("queue/stuck", () => new Promise(() => {}), { signal: stop.signal });
      const impatient = client.update("queue/stuck", () => "never", { timeoutMs: 30 });
      const throwing = client.update("queue/stuck", () => Promise.reject(new Error("mine")));
      const seen: unknown[] = [];
      const last = client.update("queue/stuck", async (kv) => {
        if (seen.push(kv?.text()) === 1) await client.put("queue/stuck", "between");
        return "last";
      });
      await assert.rejects(impatient, { code: "TIMEOUT", mayHaveApplied: false, isRetryable: true });
      stop.abort();
      await Promise.all([assert.rejects(hanging, hasErrorCode("ABORTED")), assert.rejects(throwing, /mine/), last]);
      assert.deepEqual(seen, [undefined, "between"]);
    },
  },
  {
    /** @guarantee fast-failure */
    name: "an error's stack names the function that awaits the call",
    run: async (client) => {
      const lease = "dead";
      const revision = 2 ** 50;
      const { signal } = new AbortController();
      const calls = [
        () => client.put("", ""),
        () => client.put("stack/a", "", { lease }),
        () => client.put("stack/a", "", { lease, signal }),
        () => client.txn({ success: [{ put: "stack/a", value: "", lease }] }),
        () => client.update("stack/a", () => "", { lease }),
        () => client.update("stack/a", () => new Promise(() => {}), { timeoutMs: 20 }),
        () => client.get("stack/a", { revision }),
        () => client.range({ all: true }, { revision, signal }),
        () => client.scan({ all: true }, { revision })[Symbol.asyncIterator]().next(),
        () => client.leases.revoke(lease),
      ];
      async function placeOrder(call: () => Promise<unknown>): Promise<void> {
        await call();
      }
      for (const call of calls) await assert.rejects(placeOrder(call), { stack: /placeOrder/ }, String(call));
    },
  },
];
