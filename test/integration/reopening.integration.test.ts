/** @guarantee host-isolation */
/** Engines whose member fails under them, in processes that would otherwise look alive. */
import assert from "node:assert/strict";
import { rmSync, writeFileSync } from "node:fs";
import path from "node:path";
import { test, type TestContext } from "node:test";
import { defineMachine, Engine } from "d-engine";
import { serve } from "d-engine/server";
import { createCertificate, generatePrivateKey } from "../../src/host/tls/node-x509.ts";
import { until } from "../../src/host/test/until.ts";
import { repoUrl } from "../support/paths.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { startApplication, writeApplication } from "./stop-signals.ts";

const TIMEOUT = { timeout: 120_000 };
const workerUrl = repoUrl("test/support/faulty/worker.ts");

const counter = defineMachine({
  name: "counter",
  initial: { count: 0 },
  commands: { add: (state, by: number) => (state.count += by) },
});

async function open(context: TestContext, dataDir: string): Promise<Engine> {
  const engine = await Engine.open({ dataDir, workerUrl, timeoutMs: 30_000, leaseTtlMs: 4_000, log: () => {} });
  context.after(() => engine.close());
  return engine;
}

const isReopening = (engine: Engine): boolean => /reopening, because/.test(engine.health().reasons.join());

for (const isTakenOver of [false, true]) {
  const name = `after I/O errors, all engines of a directory go on${isTakenOver ? ", also if one has taken it over" : ""}`;
  test(name, TIMEOUT, async (context) => {
    const dataDir = path.join(temporaryDirectory(), "data");
    const first = await open(context, dataDir);
    const engines = [isTakenOver ? await open(context, dataDir) : first, await open(context, dataDir)];
    if (isTakenOver) await first.close();
    const seen = new Set<string>();
    for (const [at, engine] of engines.entries()) {
      await engine.register(`services/${at}`, "", { onError: () => {} });
      engine.queue<string>(`q${at}`).work({ onError: () => {} }, ({ data }) => void seen.add(`job ${data} ${at}`));
      const watch = engine.watch("watched");
      await watch.ready();
      void (async () => {
        for await (const batch of watch) if (batch.kind === "events") seen.add(`event ${at}`);
      })().catch(() => {}); // It ends with the engine.
    }
    const machines = await Promise.all(engines.map((engine) => engine.machine(counter)));
    await machines[0]!.execute("add", 1);
    writeFileSync(`${dataDir}.fault`, "failing 0");
    // If background work hits the fault first, this write waits for the next node.
    await assert.rejects(engines[1]!.put("lost", "", { timeoutMs: 3_000 }), { message: /is reopening/ });
    await until(() => engines.every(isReopening));
    assert.ok(engines.every((engine) => engine.health().live && !engine.health().ready));
    rmSync(`${dataDir}.fault`);
    for (const engine of engines) await engine.waitReady();
    await engines[0]!.put("watched", "after");
    for (const [at, engine] of engines.entries()) await engine.queue(`q${at}`).add("after");
    await until(() => seen.size === 4);
    assert.deepEqual([await machines[1]!.execute("add", 1), await machines[0]!.execute("add", 1)], [2, 3]);
    // By then, a key that nobody renews has expired.
    const { signal } = await engines[0]!.lease({ ttlMs: 6_000, keepAlive: false });
    await until(() => signal.aborted);
    await until(async () => (await engines[0]!.count({ prefix: "services/" })) === 2);
  });
}

test("while a member reopens, an attached engine's default timeout applies, and a lost lease is revoked", TIMEOUT, async (t) => {
  const dataDir = path.join(temporaryDirectory(), "data");
  const owner = await open(t, dataDir);
  await using attached = await Engine.open({ dataDir, workerUrl, log: () => {} });
  const lease = await owner.lease({ ttlMs: 600_000 });
  await owner.put("held", "", { lease });
  writeFileSync(`${dataDir}.fault`, "failing 0");
  await assert.rejects(owner.put("lost", ""));
  await until(() => lease.signal.aborted && isReopening(attached));
  await lease.close();
  await assert.rejects(attached.put("k", ""), { code: "UNAVAILABLE", message: /is reopening, because of DISK_FAILED/ });
  rmSync(`${dataDir}.fault`);
  await owner.waitReady();
  await until(async () => (await owner.get("held")) === undefined);
});

test("a timeout that the caller has set is kept while the node waits for a stalled disk", TIMEOUT, async (context) => {
  const dataDir = path.join(temporaryDirectory(), "data");
  const engine = await open(context, dataDir);
  await engine.put("k", "");
  writeFileSync(`${dataDir}.fault`, "stall 2000");
  // Without a deadline of its own, the call would get its result.
  await assert.rejects(engine.put("k", "", { timeoutMs: 500 }), { code: "TIMEOUT", mayHaveApplied: true });
});

test("an attached process sends commands with and without a timeout in the same batches", TIMEOUT, async (context) => {
  const dataDir = path.join(temporaryDirectory(), "data");
  await open(context, dataDir);
  await using attached = await Engine.open({ dataDir, workerUrl });
  const machine = await attached.machine(counter);
  const { revision } = machine;
  await Promise.all(Array.from({ length: 200 }, (_, at) => machine.execute("add", 1, at % 2 === 0 ? {} : { timeoutMs: 60_000 })));
  assert.ok(machine.revision - revision < 50, `${machine.revision - revision} writes`);
});

const ENDINGS = {
  "fails its process": ["", "() => {}", 1, /can never run again, because d-engine has failed: .* was deleted/],
  "lets its process go on if the application closes it": ["", "() => void worker.close()", 0, /^$/],
  "stops its process gracefully with handleSignals": ["handleSignals: true", "() => {}", 1, /stopping the process, because/],
} as const;

for (const [outcome, [options, onError, status, stderr]] of Object.entries(ENDINGS)) {
  test(`if a member cannot reopen, background work ${outcome}`, TIMEOUT, async (context) => {
    const cwd = writeApplication(`
      import { renameSync, writeFileSync } from "node:fs";
      import { resolve } from "node:path";
      const workerUrl = new URL(${JSON.stringify(workerUrl)});
      const engine = await Engine.open({ dataDir: resolve("data"), workerUrl, log: () => {}, ${options} });
      await engine.put("k", "");
      const worker = engine.queue("q").work({ onError: ${onError} }, () => {});
      renameSync("data/identity", "identity");
      writeFileSync("data.fault", "failing 0");
      await engine.put("k", "").catch(() => {});`);
    const program = startApplication(context, cwd);
    assert.equal(await program.exited, status, program.stderr);
    assert.match(program.stderr, stderr);
  });
}

test("an attached engine's certificate is reported across a takeover, until that engine closes", TIMEOUT, async (context) => {
  const root = temporaryDirectory();
  const dataDir = path.join(root, "data");
  const [owner, attached, other] = [await open(context, dataDir), await open(context, dataDir), await open(context, dataDir)];
  const key = generatePrivateKey();
  const tls = { key: path.join(root, "key.pem"), cert: path.join(root, "cert.pem") };
  writeFileSync(tls.key, key);
  writeFileSync(tls.cert, createCertificate({ name: "s", kind: "server", hosts: ["127.0.0.1"], validityMs: 3_600_000 }, key));
  const server = await serve(attached, { listen: "127.0.0.1:0", tls });
  context.after(() => server.close());
  const count = async (): Promise<number> => (await other.maintenance.status()).certificates.length;
  await until(async () => (await count()) === 1);
  await owner.close();
  await until(async () => (await count()) === 1);
  await attached.close();
  await until(async () => (await count()) === 0);
});

test(
  "an owner and an attached engine report the same, including the delays of each other's threads",
  TIMEOUT,
  async (context) => {
    const dataDir = path.join(temporaryDirectory(), "data");
    const engines = [await open(context, dataDir), await open(context, dataDir)];
    const describe = async (engine: Engine): Promise<unknown> => {
      const metrics = await engine.metrics();
      const { threads } = (await engine.maintenance.getDiagnostics()).members[0]!.report!;
      const { warnings, certificates, alarms, revision } = await engine.maintenance.status();
      return {
        health: engine.health(),
        status: { warnings, certificates, alarms, revision },
        metrics: metrics.match(/^# TYPE .*/gm),
        threads: threads.map(({ thread }) => thread).sort(),
      };
    };
    for (const engine of engines) await until(async () => (await engine.metrics()).includes('thread="process-1"'));
    await until(async () => (await engines[0]!.metrics()).includes('thread="application"'));
    assert.deepEqual(await describe(engines[1]!), await describe(engines[0]!));
  },
);

test("calls, workers and a takeover work under fake timers, and afterward", TIMEOUT, async (context) => {
  const cwd = writeApplication(`
    import { mock } from "node:test";
    mock.timers.enable();
    const frozen = process.hrtime();
    process.hrtime = () => frozen;
    globalThis.queueMicrotask = () => {};
    const [owner, engine] = [await Engine.open({ dataDir: "data" }), await Engine.open({ dataDir: "data" })];
    const queue = engine.queue("q");
    queue.work(({ data }) => data);
    const run = async (data) => console.log(await queue.waitForResult((await queue.add(data, { delayMs: 50 })).id));
    await run("fake");
    await owner.close();
    await run("taken over");
    mock.timers.reset();
    await run("real");
    mock.timers.enable();
    const inline = await Engine.open({ dataDir: "memory:", thread: "inline" });
    inline.queue("q").work(() => {});
    await inline.queue("q").waitForResult((await inline.queue("q").add(1, { delayMs: 50 })).id);
    await inline.close();
    await engine.close();`);
  const program = startApplication(context, cwd);
  assert.deepEqual([await program.exited, program.stdout], [0, "fake\ntaken over\nreal\nstarted\n"], program.stderr);
});

test("an error in an exit handler is printed, and changes neither the status nor the other handlers", async (context) => {
  const cwd = writeApplication(`
    const { addExitHandler } = await import(${JSON.stringify(repoUrl("src/host/process/node-exit.ts"))});
    addExitHandler("leases", function* () { yield; throw new Error("a bug"); });
    addExitHandler("members", function* () { yield; console.log("sealed"); });`);
  const program = startApplication(context, cwd);
  assert.deepEqual([await program.exited, program.stdout], [0, "started\nsealed\n"]);
  assert.match(program.stderr, /^d-engine: a step of the exit has failed \(leases\): Error: a bug/);
});
