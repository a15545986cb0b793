import { describe, test } from "node:test";
import { Engine } from "../index.ts";
import { clientSuite } from "../client/test/client-suite.ts";

describe("the embedded engine: memory, inline", () => {
  for (const { name, run } of clientSuite) {
    test(name, async (context) => {
      const engine = await Engine.open({ dataDir: "memory:", thread: "inline", timeoutMs: 30_000 });
      context.after(() => engine.close());
      await run(engine);
    });
  }
});
