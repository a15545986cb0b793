import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { z } from "zod";
import type { Engine } from "../../engine/engine.ts";
import { createTestCluster, type TestCluster } from "../../testing/test-cluster.ts";

/** Returns a member that has started without the others, and the warnings of all members. */
async function startAlone(context: TestContext): Promise<{ cluster: TestCluster; engine: Engine; warnings: string[] }> {
  const warnings: string[] = [];
  const cluster = await createTestCluster({ seed: 1, engine: { log: ({ message }) => void warnings.push(message) } });
  context.after(() => cluster.close());
  for (const name of ["n1", "n2", "n3"]) await cluster.crash(name);
  return { cluster, engine: await cluster.restart("n1"), warnings };
}

test("whatever runs until it is closed waits for the cluster, and says what it is waiting for", async (context) => {
  const { cluster, engine, warnings } = await startAlone(context);
  const opened = Promise.all([
    engine.view({ prefix: "services/" }),
    engine.register("services/n1", "here"),
    engine.collection("users", { schema: z.string() }).view(),
    engine.lease({ ttlMs: 10_000 }),
    engine.election("leader").campaign(),
    engine.channel("news").subscribe().ready(),
    engine.waitReady(),
  ]);
  await cluster.clock.advance(600_000);
  for (const subject of ["view()", 'register("services/n1")', "lease()"]) {
    const matching = warnings.filter((warning) => warning.startsWith(`waiting for the cluster: ${subject}`));
    assert.equal(matching.length, 10, `one warning a minute about ${subject}`);
  }
  await cluster.restart("n2");
  const [view] = await opened;
  await cluster.clock.advance(100);
  assert.equal(view.get("services/n1")?.text(), "here");
});

test("that wait ends with the caller's timeout or signal, or when the engine closes", async (context) => {
  const { cluster, engine } = await startAlone(context);
  const controller = new AbortController();
  const outcomes = [{ timeoutMs: 1_000 }, { signal: controller.signal }, {}].map((options) =>
    Promise.all(
      [
        engine.view("key", options),
        engine.register("key", "", options),
        engine.lease({ ttlMs: 10_000, ...options }),
        engine.waitReady(options),
      ].map((call) => call.then(String, ({ code }: { code: string }) => code)),
    ),
  );
  await cluster.clock.advance(20_000);
  controller.abort();
  await cluster.clock.advance(1);
  await engine.close();
  const codes = (await Promise.all(outcomes)).map((each) => [...new Set(each)]);
  assert.deepEqual(codes, [["TIMEOUT"], ["ABORTED"], ["CLOSED"]]);
});
