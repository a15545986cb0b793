/** Real processes that exit while they hold work: each kind of cluster and client, and each case in which the TTL must apply. */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { readdirSync } from "node:fs";
import { test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Engine, type EngineOptions } from "d-engine";
import { canStartContainers, IN_CONTAINER, nowMs, type Contender } from "../support/contenders.ts";
import { S3_ENVIRONMENT, startMemoryS3 } from "../support/memory-s3.ts";
import { leaderOf } from "../support/process-cluster.ts";
import { checkTakeover, setUp, startThree, TIMEOUT, ttlMs } from "./takeover-fixture.ts";
import { freeAddresses } from "../../src/host/test/free-addresses.ts";

const EXIT = { kind: "end", ending: "process.exit()" } as const;
const IN_CONTAINERS = { ...TIMEOUT, skip: !canStartContainers() && "cannot create a PID namespace" };
/** Longer than the interval at which the host of a directory looks for dead processes. */
const SWEEP_MS = 1_500;

async function untilExited(contender: Contender): Promise<void> {
  while (contender.isRunning) await sleep(10);
}

async function open(context: TestContext, options: EngineOptions): Promise<Engine> {
  const engine = await Engine.open(options);
  context.after(() => engine.close());
  await engine.waitReady();
  return engine;
}

const isHeld = async (engine: Engine, name: string): Promise<boolean> => (await engine.count({ prefix: `${name}/` })) > 0;

for (const [role, ending, status] of [
  ["leader", "process.exit()", /exited \(3\) $/],
  ["follower", "an unhandled rejection", /exited \(1\) .*Error: a bug/s],
] as const) {
  test(`after ${ending} in the ${role} of a pair, its signals abort and then its work moves`, TIMEOUT, async (context) => {
    const { contenders, engine } = setUp(context);
    const s3 = await startMemoryS3();
    context.after(() => s3.close());
    const pair: Contender[] = [];
    for (const [name, listen] of Object.entries(await freeAddresses(["n1", "n2"]))) {
      const options = { ...engine, dataDir: engine.dataDir + name, role: "voter" as const, discovery: s3.url, peer: { listen } };
      pair.push(await contenders.start(name, { engine: options }, { env: S3_ENVIRONMENT }));
    }
    while (!(await pair[1]!.request<boolean>({ kind: "isVoter" }))) await sleep(10);
    if (((await leaderOf(pair)) === pair[0]) !== (role === "leader")) pair.reverse();
    await checkTakeover(contenders, pair[0]!, pair.slice(1), ending);
    await untilExited(pair[0]!);
    assert.match(pair[0]!.exitReason, status);
  });
}

/** @guarantee locks */
test("the work of a connect() client moves when it exits", TIMEOUT, async (context) => {
  const { contenders, engine } = setUp(context);
  const server = await contenders.start("server", { engine });
  const endpoints = await server.request<string[]>({ kind: "serve" });
  const client = await contenders.start("client", { connect: { endpoints, leaseTtlMs: ttlMs } });
  await checkTakeover(contenders, client, [server], "an uncaught exception");
});

test("the work of an engine in a worker thread moves when that thread fails", TIMEOUT, async (context) => {
  const { contenders, engine } = setUp(context);
  const [first, ...others] = await startThree(contenders, engine, true);
  await checkTakeover(contenders, first!, others, "an uncaught exception");
});

for (const role of ["host", "attached process"]) {
  test(
    `if a later exit listener throws, the ${role} goes on without its work, and keeps its own leases`,
    TIMEOUT,
    async (context) => {
      const { contenders, engine } = setUp(context);
      const early = role === "host" ? undefined : await open(context, engine);
      const holder = await contenders.start("holder", { engine });
      const observer = early ?? (await open(context, engine));
      await contenders.hold(holder, ["lock"]);
      const lease = await holder.request<string>({ kind: "lease" });
      await holder.request({ kind: "failExit" });
      await holder.request({ ...EXIT, whileLocking: true });
      assert.ok((await contenders.waitFor([holder], "lock aborted")) < (await contenders.waitFor([holder], "survived")));
      while (await isHeld(observer, "lock")) await sleep(10);
      assert.notEqual(await observer.leases.get(lease), undefined, "the application's own lease was revoked");
      await observer.withLock("late", () => {});
    },
  );
}

/** @guarantee locks */
test("a lock that is being acquired at the exit does not block the next holder", TIMEOUT, async (context) => {
  const { contenders, engine } = setUp(context);
  const holder = await contenders.start("holder", { engine: { ...engine, exclusive: true } });
  await contenders.hold(holder, ["lock"]);
  await holder.request({ ...EXIT, whileLocking: true });
  await untilExited(holder);
  assert.deepEqual(await (await open(context, engine)).leases.list(), []);
});

for (const options of [{ releaseOnExit: false }, { thread: "inline" }] as const) {
  test(`with ${JSON.stringify(options)}, an exit leaves the lock to its TTL`, TIMEOUT, async (context) => {
    const { contenders, engine } = setUp(context);
    const holder = await contenders.start("holder", { engine: { ...engine, ...options } });
    await contenders.hold(holder, ["lock"]);
    await holder.request(EXIT);
    await untilExited(holder);
    const next = await open(context, engine);
    await sleep(SWEEP_MS);
    assert.ok(await isHeld(next, "lock"));
  });
}

/** @guarantee locks */
test("without a quorum, the signals abort and the exit is delayed only briefly", TIMEOUT, async (context) => {
  const { contenders, engine } = setUp(context);
  const [holder, ...others] = (await startThree(contenders, engine)) as [Contender, ...Contender[]];
  await contenders.hold(holder, ["lock"]);
  for (const other of others) await other.kill();
  await holder.request(EXIT);
  await untilExited(holder);
  assert.ok(nowMs() - (await contenders.waitFor([holder], "lock aborted")) < 3_000);
});

/** @guarantee shared-directories */
test(
  "a process in another container keeps its lock while it is paused, and loses it when killed",
  IN_CONTAINERS,
  async (context) => {
    const { contenders, engine } = setUp(context);
    const host = await contenders.start("host", { engine }, { launcher: IN_CONTAINER });
    const holder = await contenders.start("holder", { engine }, { launcher: IN_CONTAINER });
    await contenders.hold(holder, ["lock"]);
    execFileSync("sh", ["-c", `kill -STOP $(cat /proc/${holder.pid}/task/${holder.pid}/children)`]);
    await host.kill();
    const next = await contenders.start("next", { engine }, { launcher: IN_CONTAINER });
    await next.request({ kind: "compete", work: ["lock"] });
    await assert.rejects(contenders.waitFor([next], "lock", SWEEP_MS), /timed out/);
    await holder.kill();
    await contenders.waitFor([next], "lock");
    await next.request({ kind: "close" });
    assert.ok(!readdirSync(engine.dataDir).includes("processes"), "a socket was left behind");
  },
);

/** @guarantee shared-directories */
test("a copy of the directory proves nothing about the process that runs on the original", IN_CONTAINERS, async (context) => {
  const { contenders, engine } = setUp(context);
  const holder = await contenders.start("holder", { engine }, { launcher: IN_CONTAINER });
  await contenders.hold(holder, ["lock"]);
  execFileSync("cp", ["-a", engine.dataDir, `${engine.dataDir}-copy`]);
  const copy = await open(context, { ...engine, dataDir: `${engine.dataDir}-copy` });
  await sleep(SWEEP_MS);
  assert.ok(await isHeld(copy, "lock"));
});
