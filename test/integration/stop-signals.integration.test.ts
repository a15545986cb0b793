/**
 * `handleSignals` and onShutdown(). stop-signals.platforms.integration.test.ts has the tests that seal, or wait for a deadline.
 */
import assert from "node:assert/strict";
import path from "node:path";
import { test } from "node:test";
import { pathToFileURL } from "node:url";
import { Engine } from "d-engine";
import { unusedPort } from "../../src/rpc/test/raw-server.ts";
import { NO_SIGNALS } from "../support/platform.ts";
import { startApplication, writeApplication } from "./stop-signals.ts";

/** @guarantee host-isolation */
test("signal handlers exist only while a client with handleSignals is open", async () => {
  const before = process.listenerCount("SIGTERM");
  const added = (): number => process.listenerCount("SIGTERM") - before;
  await using plain = await Engine.open({ dataDir: "memory:", thread: "inline" });
  assert.throws(() => plain.onShutdown(() => {}), { code: "INVALID_ARGUMENT", message: /handleSignals/ });
  await assert.rejects(Engine.open({ handleSignals: "yes" as never }), { code: "INVALID_ARGUMENT" });
  await assert.rejects(Engine.open({ dataDir: "memory:", handleSignals: true, timeoutMs: -1 }), { code: "INVALID_ARGUMENT" });
  assert.equal(added(), 0);
  const opening = [1, 2].map(() => Engine.open({ dataDir: "memory:", thread: "inline", handleSignals: true }));
  assert.equal(added(), 1);
  for (const engine of await Promise.all(opening)) await engine.close();
  assert.equal(added(), 0);
});

test("cleanup can use every client of the process, which exits once all have closed", { skip: NO_SIGNALS }, async (context) => {
  const cwd = writeApplication(`
    import { serve } from "d-engine/server";
    const open = (name, handleSignals) =>
      Engine.open({ dataDir: "memory:", thread: "inline", handleSignals, log: ({ message }) => console.log(name, message) });
    const [first, second, remote] = [await open("first", true), await open("second", true), await open("remote", false)];
    const { addresses } = await serve(remote, { listen: "127.0.0.1:0" });
    const client = await connect({ endpoints: addresses, handleSignals: true, connectTimeoutMs: 60_000 });
    await first.waitReady();
    client.onShutdown(() => Promise.reject(new Error("on purpose")));
    first.onShutdown(async () => {
      console.log("draining", first.health().ready);
      await once(process.stdin, "data");
      for (const each of [first, second, client]) await each.withLock("lock", () => console.log("locked"));
    });`);
  const program = startApplication(context, cwd);
  await program.waitForOutput(/started/);
  program.child.kill("SIGINT");
  await program.waitForOutput(/draining false/);
  for (const signal of ["SIGINT", "SIGTERM"] as const) program.child.kill(signal);
  program.child.stdin!.write("\n");
  assert.equal(await program.exited, 0, program.stderr);
  assert.match(program.stdout, /(?:locked\n){3}[^]*(?:(?:first|second) closed\n[^]*){2}/);
  assert.match(program.stderr, /an onShutdown function failed: Error: on purpose/);
});

test("after a signal, a pending Engine.open closes its engine and never settles", { skip: NO_SIGNALS }, async (context) => {
  const cwd = writeApplication(`
    const log = ({ message }) => console.log(message);
    const opening = Engine.open({ dataDir: "data", handleSignals: true, log });
    process.kill(process.pid, "SIGTERM");
    await opening;`);
  const program = startApplication(context, cwd);
  assert.equal(await program.exited, 143, program.stderr);
  assert.match(program.stdout, /^closed$/m);
  assert.doesNotMatch(program.stdout, /started/);
});

test("a signal does not crash a member that is waiting for its cluster", { skip: NO_SIGNALS }, async (context) => {
  const cwd = writeApplication(`
    import { defineMachine } from "d-engine";
    const listen = "127.0.0.1:${await unusedPort()}";
    const bootstrap = { n1: listen, n2: "127.0.0.1:1", n3: "127.0.0.1:2" };
    const log = ({ message }) => console.log(message);
    const engine = await Engine.open({ dataDir: "data", name: "n1", peer: { listen }, bootstrap, handleSignals: true, log });
    const waits = [
      engine.waitReady(),
      engine.register("services/n1", "address"),
      engine.namespace("app/").view({ prefix: "services/" }),
      engine.election("election").campaign(),
      engine.machine(defineMachine({ name: "counter", initial: { count: 0 }, commands: { add: (state) => ++state.count } })),
    ];
    process.kill(process.pid, "SIGTERM");
    await Promise.race(waits);`);
  const program = startApplication(context, cwd);
  assert.equal(await program.exited, 0, program.stderr);
  assert.match(program.stdout, /^closed$/m);
  assert.doesNotMatch(program.stdout, /^started$/m);
});

/** @guarantee host-isolation */
test(
  "a server stops listening at once, and functions run after the jobs, in reverse order",
  { skip: NO_SIGNALS },
  async (context) => {
    const cwd = writeApplication(`
    import { createServer } from "node:http";
    const open = () => Engine.open({ dataDir: "memory:", thread: "inline", handleSignals: true, closeTimeoutMs: 600_000 });
    const [engine, other] = [await open(), await open()];
    const server = createServer().listen(0).on("close", () => console.log("server closed"));
    engine.onShutdown(() => console.log("first registered"));
    engine.onShutdown(() => sleep(50).then(() => console.log("last registered")));
    engine.onShutdown(server);
    try { engine.onShutdown({ close() {} }); } catch ({ code }) { console.log(code); }
    await other.queue("q").add("job");
    other.queue("q").work(async () => {
      process.kill(process.pid, "SIGTERM");
      await once(server, "close");
      await sleep(100);
      console.log("job done");
    });`);
    const program = startApplication(context, cwd);
    assert.deepEqual([await program.exited, program.stderr], [0, ""]);
    assert.match(program.stdout, /^INVALID_ARGUMENT\n[^]*server closed\njob done\nlast registered\nfirst registered\n$/);
  },
);

const OPEN = `const engine = await Engine.open({ dataDir: "memory:", handleSignals: true, closeTimeoutMs: 1_000 });`;
/** A signal that is on its way does not keep a process alive. */
const SIGNAL_SELF = `const alive = setInterval(() => {}, 1_000); process.kill(process.pid, "SIGTERM");`;

/** Each has the end of the handler, the exit status, and the output that follows. */
const OWN_HANDLERS = {
  exits: [`process.exit(7); console.log("ran on");`, 7, /^d-engine: the onShutdown functions did not run.*\n$/],
  throws: [`setImmediate(() => console.log("ran on")); throw new Error("on purpose");`, 1, /^(?!ran on)[^]*on purpose/],
  "lets the event loop empty": ["await worker.close(); clearInterval(alive);", 0, /^cleaned up\n$/],
  "passes the signal on": [`process.kill(process.pid, "SIGTERM");`, 0, /^cleaned up\n$/],
  "removes all listeners, and repeats the signal": [`process.removeAllListeners("SIGTERM").kill(process.pid);`, "SIGTERM", /^$/],
} as const;

for (const [ending, [code, status, output]] of Object.entries(OWN_HANDLERS)) {
  test(
    `the engine serves beyond its deadline, until the application's handler ${ending}`,
    { skip: NO_SIGNALS },
    async (context) => {
      const cwd = writeApplication(`
      process.once("SIGTERM", async () => {
        await sleep(1_200);
        console.log(await queue.waitForResult((await queue.add("served")).id), engine.health().ready, server.listening);
        ${code}
      });
      ${OPEN}
      const queue = engine.queue("q");
      const worker = queue.work((job) => job.data);
      const server = (await import("node:http")).createServer().listen(0);
      engine.onShutdown(server);
      engine.onShutdown(() => console.log("cleaned up"));
      ${SIGNAL_SELF}`);
      const program = startApplication(context, cwd);
      assert.equal(await program.exited, status, program.stderr);
      const [before, after] = program.stdout.split("served false false\n");
      assert.equal(before, "started\n");
      assert.match(after + program.stderr, output);
    },
  );
}

for (const [code, status] of [
  ["process.exit(3)", 3],
  [`process.nextTick(() => { throw new Error("on purpose"); })`, 1],
] as const) {
  test(`during a stop, nothing runs after ${code}`, { skip: NO_SIGNALS }, async (context) => {
    const cwd = writeApplication(`${OPEN}
      engine.onShutdown(async () => {
        ${code};
        await sleep(1);
        console.log("ran on");
      });
      ${SIGNAL_SELF}`);
    const program = startApplication(context, cwd);
    assert.deepEqual([await program.exited, program.stdout], [status, "started\n"]);
  });
}

test("a script that is interrupted does not report success", { skip: NO_SIGNALS }, async (context) => {
  const program = startApplication(context, writeApplication(OPEN + SIGNAL_SELF));
  assert.equal(await program.exited, 143, program.stderr);
});

test("closing from the application's handler does not release a lock that is in use", { skip: NO_SIGNALS }, async (context) => {
  const cwd = writeApplication(`
    const observer = await Engine.open({ dataDir: "data" });
    const engine = await Engine.open({ dataDir: "data", handleSignals: true, leaseTtlMs: 600_000 });
    const lock = await engine.lock("lock");
    process.on("SIGTERM", async () => {
      await engine.close();
      console.log(lock.signal.aborted, await observer.tryLock("lock"));
      process.exit(0);
    });
    ${SIGNAL_SELF}`);
  await startApplication(context, cwd).waitForOutput(/true undefined/);
});

test("an exit runs no abort listener, and ends even if the clock is faked", { timeout: 120_000 }, async (context) => {
  const cwd = writeApplication(`
    const engine = await Engine.open(JSON.parse(process.env.OPTIONS));
    (await engine.lock("lock", { leaseTtlMs: 600_000 })).signal.addEventListener("abort", () => console.log("ran on"));
    const frozen = process.hrtime();
    process.hrtime = () => frozen;
    throw new Error("on purpose");`);
  const options = { dataDir: path.join(cwd, "data"), backup: { url: pathToFileURL(path.join(cwd, "backup")).href } };
  await using host = await Engine.open(options);
  const program = startApplication(context, cwd, { environment: { OPTIONS: JSON.stringify(options) } });
  assert.deepEqual([await program.exited, program.stdout], [1, ""]);
  assert.match(program.stderr, /on purpose/);
  await host.withLock("lock", () => {});
});

/** @guarantee host-isolation */
test("work that ignores its signal moves once its process has ended, and not before", { skip: NO_SIGNALS }, async (context) => {
  const cwd = writeApplication(`
    import { readSync, writeSync } from "node:fs";
    import { Worker } from "bullmq";
    import { createBackendFactory } from "d-engine/bullmq";
    const leaseTtlMs = 600_000;
    const engine = await Engine.open({ dataDir: "data", handleSignals: true, closeTimeoutMs: 4_000, leaseTtlMs });
    const run = (name, signal) => new Promise(() => {
      console.log("running", name);
      signal.addEventListener("abort", () => console.log("aborted", name));
    });
    const options = { connection: {}, lockDuration: leaseTtlMs };
    new Worker("bullmq", (job, token, signal) => run("bullmq", signal), options, createBackendFactory(engine));
    engine.queue("own").work((job, { signal }) => run("own", signal));
    engine.singleton("singleton", ({ signal }) => run("singleton", signal));
    engine.distribute("items", ["item"], { rebalanceDelayMs: 0 }, (item, { signal }) => run(item, signal));
    void engine.withLock("withLock", ({ signal }) => run("withLock", signal));
    void engine.lock("lock").then(({ signal }) => run("lock", signal));
    process.on("exit", () => (writeSync(1, "exiting\\n"), readSync(0, Buffer.alloc(1))));`);
  await using host = await Engine.open({ dataDir: path.join(cwd, "data") });
  for (const name of ["bullmq", "own"]) await host.queue(name).add("job");
  const all = (verb: string): RegExp => new RegExp(`(?:${verb} \\w+\\n[^]*?){6}`);
  const old = startApplication(context, cwd);
  await old.waitForOutput(all("running"));
  const next = startApplication(context, cwd);
  await next.waitForOutput(/started/);
  old.child.kill("SIGTERM");
  await old.waitForOutput(/exiting/);
  assert.match(old.stdout, all("aborted"));
  await assert.rejects(next.waitForOutput(/running/, 500), /timed out/);
  old.child.stdin!.write("\n");
  await next.waitForOutput(all("running"));
});
