/** Tests connect() against server processes that are killed and stopped. */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { bundledModules } from "../support/bundles.ts";
import type { LogRecord } from "../../src/index.ts";
import { Servers } from "../../src/server/test/servers.ts";
import { blockThread, connectForTest } from "../../src/remote/test/clients.ts";
import { checkFailover } from "../../src/remote/test/failover.ts";

/** @guarantee remote-clients */
test("a client discovers the cluster from one endpoint and continues when leaders hang or die", (context) =>
  checkFailover(context, "ours"));

/** @guarantee remote-clients */
test("a lease is renewed while its application is blocked, but not inline, and not beyond maxAppLagMs", async (context) => {
  const { addresses } = await Servers.start(context, "ours", 1);
  const messages: string[] = [];
  const options = { endpoints: addresses, connectTimeoutMs: 10_000 };
  const log = ({ message, fields }: LogRecord): void => void (fields["thread"] ?? messages.push(message));
  const client = await connectForTest(context, { ...options, pingTimeoutMs: 4_000, log });
  const inline = await (await connectForTest(context, { ...options, thread: "inline" })).lease({ ttlMs: 2_000 });
  const [renewed, lagLimited] = await Promise.all([
    client.lease({ ttlMs: 4_000 }),
    client.lease({ ttlMs: 2_000, maxAppLagMs: 100 }),
  ]);
  blockThread(4_600);
  assert.deepEqual([renewed.remainingMs() > 0, inline.remainingMs(), lagLimited.remainingMs()], [true, 0, 0]);
  await client.put("k", "v", { lease: renewed });
  assert.ok(!messages.includes("connection lost"), "a blocked client must not mistake its own stall for a silent server");
});

/** @guarantee remote-clients */
test("d-engine/client loads no node or server, starts a thread only for a lease, and lets the process exit", async (context) => {
  const { addresses } = await Servers.start(context, "ours", 1);
  const prelude = `(await import("node:module")).registerHooks({
    load: (url, context, next) => (console.log(url), next(url, context)),
  });`;
  const run = (program: string): string => {
    const args = ["--input-type=module", "-e", prelude + program];
    const output = execFileSync(process.execPath, args, { encoding: "utf8", timeout: 30_000 });
    // Replace each loaded chunk with its name and the modules that it contains.
    return output.replaceAll(/^file:.*$/gm, (url) => [url, ...bundledModules(fileURLToPath(url))].join("\n"));
  };
  const output = run(`
    const { connect } = await import("d-engine/client");
    let threads = 0;
    process.on("worker", () => threads++);
    const client = await connect({ endpoints: ["${addresses[0]}"], connectTimeoutMs: 10000, timeoutMs: 60000 });
    await client.put("k", "v");
    const before = threads;
    await client.lock("a");
    await client.lock("b");
    await client.close();
    console.log("threads", before, threads);`);
  assert.match(output, /remote\/routing\/router\.ts[^]*threads 0 1/);
  assert.doesNotMatch(output, /src\/(server\/|engine\/|node\/|rpc\/grpc\/server|core\/raft\/raft\.ts)|dist\/.*worker/);
  assert.doesNotMatch(run(`await import("d-engine");`), /src\/(rpc|wire|server|remote\/(?!connect\.ts))/);
});
