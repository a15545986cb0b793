import assert from "node:assert/strict";
import { test } from "node:test";
import { Engine } from "../index.ts";
import { serve } from "../server/index.ts";
import { EXIT } from "./exit.ts";
import { run } from "./test/run-cli.ts";

test("every listing continues with --cursor, and rejects a malformed one", async (context) => {
  const engine = await Engine.open({ dataDir: "memory:", timeoutMs: 60_000 });
  const server = await serve(engine, { listen: "127.0.0.1:0" });
  context.after(() => server.close().then(() => engine.close()));
  for (const name of ["a", "b", "c"]) {
    await engine.put(`keys/${name}`, "needle");
    await engine.lock(`locks/${name}`, { leaseTtlMs: 600_000 });
    await engine.semaphore(name, { permits: 1 }).acquire({ leaseTtlMs: 600_000 });
    await engine.queue(name).pause();
    await engine.queue("a").add(name);
    await engine.distribution(name).add("item");
    await engine.rateLimiter(name, { max: 1, windowMs: 600_000 }).consume("key");
  }
  for (const [command, field] of [
    ["search needle keys/", "matches"],
    ["lock-holder list locks/", "locks"],
    ["semaphore list", "locks"],
    ["queue list", "queues"],
    ["queue list-jobs a waiting", "jobs"],
    ["distribution list", "distributions"],
    ["rate-limit list", "limiters"],
  ] as const) {
    const args = `${command} --limit 2 -o json --timeout 30s --endpoints ${server.addresses[0]}`.split(" ");
    const { stdout, stderr } = await run(args);
    const first = JSON.parse(stdout) as Record<typeof field, unknown[]> & { cursor: string };
    assert.ok(stderr.includes(`--cursor ${first.cursor}`), command);
    const last = JSON.parse((await run([...args, "--cursor", first.cursor])).stdout) as typeof first;
    assert.deepEqual([first[field].length, last[field].length, last.cursor], [2, 1, undefined], command);
    assert.equal((await run([...args, "--cursor", "x"])).code, EXIT.usage, command);
  }
});
