import assert from "node:assert/strict";
import { test } from "node:test";
import { Engine, EngineError } from "../../index.ts";

test("watches on long keys are rejected above the key memory limit, and accepted again once others close", async () => {
  const engine = await Engine.open({ dataDir: "memory:", thread: "inline", timeoutMs: 60_000, limits: { maxWatches: 100 } });
  const keyOf = (i: number): string => String(i).padStart(32_000, "k");
  try {
    // 16 such keys and their range ends take almost 1 MiB.
    const watches = Array.from({ length: 16 }, (_, i) => engine.watch(keyOf(i)));
    await Promise.all(watches.map((watch) => watch.ready()));
    await assert.rejects(
      engine.watch(keyOf(16)).ready(),
      (error) => EngineError.is(error, "OVERLOADED") && error.details.limit === "watchedBytes",
    );
    await watches[0]!.close();
    await engine.watch(keyOf(16)).ready();
  } finally {
    await engine.close();
  }
});
