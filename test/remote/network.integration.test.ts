/** connect() when DNS is slow, when the server starts later, and when the process should exit. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:net";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { CliProcess } from "../../src/cli/test/processes.ts";
import { freePorts } from "../../src/host/network/node-free-ports.ts";
import { until } from "../../src/host/test/until.ts";
import { connect } from "../../src/index.ts";
import { serve } from "../../src/server/serve.ts";
import { startServed } from "../../src/server/test/wire.ts";
import { connectOverNetwork } from "../../src/remote/network-client.ts";
import { connectForTest, startRelay } from "../../src/remote/test/clients.ts";
import { repoUrl } from "../support/paths.ts";

const INLINE = { thread: "inline" } as const;
const LONG_TIMEOUTS = { timeoutMs: 30_000, connectTimeoutMs: 20_000, pingTimeoutMs: 60_000 };
const parsePort = (address: string): number => Number(address.split(":").at(-1));

/** @guarantee remote-clients */
test("connect() waits for a slow first lookup, and reconnects while DNS hangs", async (context) => {
  const { relay, address } = await startRelay(context, (await startServed(context, { advertise: [] }, INLINE)).address);
  const connectTimeoutMs = 3_000;
  let lookups = 0;
  const lookup = (): Promise<string[]> =>
    lookups++ === 0 ? sleep(connectTimeoutMs + 200, ["127.0.0.1"]) : new Promise(() => {});
  const client = await connectOverNetwork(
    { endpoints: [`store.test:${parsePort(address)}`], ...LONG_TIMEOUTS, connectTimeoutMs },
    lookup,
  );
  context.after(() => client.close());
  let count = 0;
  await until(async () => {
    relay.cut();
    relay.heal();
    assert.equal(await client.increment("n"), ++count);
    return lookups > 1;
  }, 60_000);
  assert.equal(lookups, 2);
});

test(
  "a server that hangs does not hide the other addresses of its name",
  { skip: process.platform !== "linux" && "needs several loopback addresses" },
  async (context) => {
    const port = parsePort((await startServed(context, {}, INLINE)).address);
    const hung = createServer((socket) => socket.on("error", () => {}).resume()).listen(port, "127.0.0.2");
    context.after(() => hung.close());
    await once(hung, "listening");
    const lookup = (): Promise<string[]> => Promise.resolve(["127.0.0.2", "127.0.0.3", "127.0.0.1"]);
    await using client = await connectOverNetwork({ endpoints: [`store.test:${port}`], ...LONG_TIMEOUTS }, lookup);
    await client.put("k", "v");
  },
);

test("with waitForServerMs, connect() waits for a server that starts later, until its signal aborts", async (context) => {
  const { engine } = await startServed(context, {}, INLINE);
  const listen = `127.0.0.1:${(await freePorts(1))[0]}`;
  const options = { endpoints: [listen], connectTimeoutMs: 10 };
  const startedAt = performance.now();
  await assert.rejects(connect({ ...options, waitForServerMs: 200 }), { code: "UNAVAILABLE" });
  assert.ok(performance.now() - startedAt >= 199);
  for (const signal of [AbortSignal.abort(), AbortSignal.timeout(100)])
    await assert.rejects(connect({ ...options, waitForServerMs: Infinity, signal }), { code: "ABORTED" });

  const messages: string[] = [];
  const controller = new AbortController();
  const log = ({ message }: { message: string }): void => void messages.push(message);
  const connecting = connectForTest(context, {
    ...options,
    ...LONG_TIMEOUTS,
    waitForServerMs: Infinity,
    signal: controller.signal,
    log,
  });
  await until(() => messages.includes("waiting for a server"));
  await using _server = await serve(engine, { listen, serverThreads: 1 });
  const client = await connecting;
  controller.abort();
  await (await client.lease({ ttlMs: 60_000 })).revoke();
});

test("after unref(), calls in flight keep the process alive, and watches, leases and token timers do not", async (context) => {
  const { address, engine } = await startServed(context, {}, INLINE);
  const script = `
    const { connect } = await import(${JSON.stringify(repoUrl("src/remote/index.ts").href)});
    const options = { endpoints: [${JSON.stringify(address)}], ...${JSON.stringify(LONG_TIMEOUTS)}, auth: { token: () => "t" } };
    for (const protocol of ["auto", "etcd"]) {
      const client = (await connect({ ...options, protocol })).unref();
      await client.view("k");
      await client.lock(protocol, { leaseTtlMs: 600_000 });
      await client.put("k", protocol);
    }
    const client = (await connect(options)).unref().ref();
    const watch = client.watch("stop", { fromRevision: 1 });
    console.log("watching");
    for await (const { kind } of watch) if (kind === "events") break;
    client.unref().put("last", "written").then(() => console.log("done"));`;
  const program = new CliProcess(context, ["--input-type=module", "--eval", script], { command: [process.execPath] });
  await program.waitForOutput(/watching/);
  await sleep(100);
  await engine.put("stop", "");
  assert.deepEqual([await program.exited, program.stdout, program.stderr], [0, "watching\ndone\n", ""]);
});

test("after unref(), a pending watch.ready() or campaign() keeps the process alive", async (context) => {
  const { address, engine } = await startServed(context, {}, INLINE);
  const leadership = await engine.election("e").campaign({ leaseTtlMs: 600_000 });
  const script = `
    const { connect } = await import(${JSON.stringify(repoUrl("src/remote/index.ts").href)});
    const client = (await connect({ endpoints: [${JSON.stringify(address)}], ...${JSON.stringify({ ...LONG_TIMEOUTS, ...INLINE })} })).unref();
    await client.namespace("app/").watch("k").ready();
    // This timer fires only if something else keeps the process alive.
    setTimeout(() => console.log("waiting"), 500).unref();
    await client.election("e").campaign({ leaseTtlMs: 600_000 });
    console.log("elected");`;
  const program = new CliProcess(context, ["--input-type=module", "--eval", script], { command: [process.execPath] });
  await program.waitForOutput(/waiting/);
  await leadership.resign();
  assert.deepEqual([await program.exited, program.stdout, program.stderr], [0, "waiting\nelected\n", ""]);
});

test("connect() can dial every URL that the server advertises", async (context) => {
  const { address, engine } = await startServed(context, {}, INLINE);
  await connectForTest(context, `HTTP://${address}/v3/`);
  for (const url of ["ftp://store:2379", "https://ann:secret@store"])
    await assert.rejects(serve(engine, { listen: "127.0.0.1:0", advertise: [url] }), {
      message: /^(?!.*secret).*not a dialable endpoint/,
    });
});
