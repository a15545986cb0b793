import assert from "node:assert/strict";
import { test } from "node:test";
import { z } from "zod";
import { Engine } from "../../../index.ts";

test("removing an element of a long array does not take quadratic time", { timeout: 60_000 }, async (context) => {
  const engine = await Engine.open({ dataDir: "memory:", thread: "inline", timeoutMs: 60_000 });
  context.after(() => engine.close());
  const stored = Array.from({ length: 30_000 }, (_, id) => ({ id, x: 1 }));
  await engine.put("c/a", JSON.stringify(stored));
  await engine.collection("c", { schema: z.array(z.object({ id: z.number() })) }).update("a", (list) => list!.slice(1));
  assert.deepEqual(JSON.parse((await engine.get("c/a"))!.text()), stored.slice(1));
});
