/** Tests pagination of a range whose values are too large for the default page size. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { Engine } from "../../index.ts";
import { serve } from "../../server/index.ts";
import { EXIT } from "../exit.ts";
import { run } from "../test/run-cli.ts";

test("get prints all keys when large values after small ones overflow a response", { timeout: 60_000 }, async (context) => {
  const engine = await Engine.open({ dataDir: "memory:" });
  const server = await serve(engine, { listen: "127.0.0.1:0" });
  context.after(async () => {
    await server.close();
    await engine.close();
  });
  const large = "v".repeat(1_500_000);
  for (let i = 0; i < 100; i += 1) await engine.put(`a${i}`, "small");
  for (let i = 0; i < 50; i += 1) await engine.put(`b${i}`, large);
  const endpoints = server.addresses.join(",");
  let characters = 0;
  const { code } = await run(["get", "--all", "--print-value-only", "--endpoints", endpoints, "--timeout", "50s"], {
    onPrint: (text) => (characters += text.length),
  });
  assert.equal(code, EXIT.ok);
  assert.equal(characters, 100 * 6 + 50 * (large.length + 1));
});
