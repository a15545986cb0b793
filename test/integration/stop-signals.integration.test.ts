/**
 * `handleSignals` and onShutdown(). stop-signals.platforms.integration.test.ts has the tests that seal, or wait for a deadline.
 */
import assert from "node:assert/strict";
import { test } from "node:test";
import { Engine } from "d-engine";
import { NO_SIGNALS } from "../support/platform.ts";
import { startApplication, writeApplication } from "./stop-signals.ts";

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
  assert.equal(await program.exited, 0, program.stderr);
  assert.match(program.stdout, /^closed$/m);
  assert.doesNotMatch(program.stdout, /started/);
});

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

const OTHER_HANDLERS = {
  "exits at once": ["process.exit(7);", 7],
  "uses the engine, and exits later": [`await sleep(200); await engine.put("k", ""); process.exit(7);`, 7],
  "sends the signal again": [`await sleep(200); await engine.put("k", ""); process.kill(process.pid, "SIGTERM");`, 0],
  "removes all listeners, and sends the signal's number": [
    `process.removeAllListeners("SIGTERM"); process.kill(process.pid, 15);`,
    0,
  ],
  "removes all listeners before a second signal arrives": [
    `process.removeAllListeners("SIGTERM");
    process.getBuiltinModule("node:child_process").execSync("kill " + process.pid);
    process.exit(7);`,
    7,
  ],
  "exits in a loop that waits for a timer": ["for (let i = 0; i < 7; i++) await sleep(100, process.exit(7));", 7],
  "closes the engine, and leaves the exit to Node.js": ["await engine.close();", 0],
} as const;

for (const [behavior, [code, status]] of Object.entries(OTHER_HANDLERS)) {
  test(`both finish if another signal handler ${behavior}`, { skip: NO_SIGNALS }, async (context) => {
    const cwd = writeApplication(`
      process.once("SIGTERM", async () => { ${code} });
      const engine = await Engine.open({ dataDir: "memory:", thread: "inline", handleSignals: true, closeTimeoutMs: 600_000 });
      engine.onShutdown(() => sleep(10).then(() => console.log("cleaned up")));
      process.on("exit", () => console.log("exits as", engine.state.kind));
      process.kill(process.pid, "SIGTERM");`);
    const program = startApplication(context, cwd);
    assert.deepEqual([await program.exited, program.stderr], [status, ""]);
    assert.match(program.stdout, /cleaned up\nexits as closed/);
  });
}

test("a signal handler that never ends the process is reported, and delays it only", { skip: NO_SIGNALS }, async (context) => {
  const cwd = writeApplication(`
    process.on("SIGTERM", () => setInterval(() => {}, 1_000));
    await Engine.open({ dataDir: "memory:", thread: "inline", handleSignals: true, closeTimeoutMs: 500 });
    process.kill(process.pid, "SIGTERM");`);
  const program = startApplication(context, cwd);
  assert.equal(await program.exited, 0);
  assert.match(program.stderr, /another handler of SIGTERM had not ended the process/);
});

test("a loop that only process.exit() would end does not hang the stop", { skip: NO_SIGNALS }, async (context) => {
  const cwd = writeApplication(`
    await Engine.open({ dataDir: "memory:", thread: "inline", handleSignals: true });
    process.on("SIGTERM", async () => { for (;;) await process.exit(7); });
    process.on("exit", () => console.log("exit listener"));
    process.kill(process.pid, "SIGTERM");
    await sleep(60_000);`);
  const program = startApplication(context, cwd);
  assert.equal(await program.exited, 7);
  assert.match(program.stderr, /a loop that calls process\.exit\(\) blocks the event loop/);
  assert.match(program.stdout, /exit listener/);
});
