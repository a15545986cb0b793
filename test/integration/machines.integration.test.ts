/** State machines on real disks, sockets and processes, and in real time. */
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import path from "node:path";
import { test, type TestContext } from "node:test";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { connect, defineMachine, Engine } from "d-engine";
import { serve } from "d-engine/server";
import type { MachineRequest } from "../support/machine-process.ts";
import { repoUrl, repoPath } from "../support/paths.ts";
import { ProcessCluster, type Leadership } from "../support/process-cluster.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { slowTest } from "../support/depth.ts";

const counter = defineMachine({
  name: "counter",
  initial: { count: 0 },
  commands: { add: (state, amount: number) => (state.count += amount) },
});

type Reading = { readonly applied: number; readonly count: number };

async function startProcesses(context: TestContext, nodes: 1 | 3): Promise<ProcessCluster<MachineRequest>> {
  const cluster = await ProcessCluster.create<MachineRequest>({ nodes, program: repoUrl("test/support/machine-process.ts") });
  context.after(() => cluster.close());
  await cluster.start();
  await Promise.all(cluster.nodes.map((node) => node.request({ kind: "read" })));
  return cluster;
}

test("each command is applied once, and its caller gets the result, while the leader is killed", async (t) => {
  const cluster = await startProcesses(t, 3);
  const [leader, followers] = [await cluster.leader(), await cluster.followers()];
  const counting = Promise.all(followers.map((node) => node.request({ kind: "count", commands: 2_000, concurrency: 10 })));
  while ((await leader.request<Reading>({ kind: "read" })).count < 100);
  await leader.kill();
  await counting;
  await leader.start();
  for (const node of cluster.nodes) assert.equal((await node.request<Reading>({ kind: "read" })).count, 4_000);
});

test("after a kill, a machine with slow commands replays only a short tail", async (t) => {
  const [node] = (await startProcesses(t, 1)).nodes;
  await node!.request({ kind: "count", commands: 2_000, concurrency: 20, spinMs: 2 });
  await node!.kill();
  await node!.start();
  const { applied, count } = await node!.request<Reading>({ kind: "read" });
  assert.ok(count === 2_000 && applied < 600, `replayed ${applied} of ${count} commands`);
});

/** @guarantee state-machines */
slowTest("a slow snapshot holds up only its own process, and costs no leadership", async (t) => {
  const cluster = await startProcesses(t, 3);
  const [leader, [follower]] = [await cluster.leader(), await cluster.followers()];
  const before = await leader.request<Leadership>({ kind: "leader" });
  await leader.request({ kind: "slowDown", encodeMs: 6_000 });
  await leader.request({ kind: "count", commands: 1 });
  // Its next comparison of digests blocks the leader's application, while a follower goes on.
  let longestMs = 0;
  for (const startedAt = performance.now(); performance.now() - startedAt < 5_000;)
    longestMs = Math.max(longestMs, await follower!.request<number>({ kind: "count", commands: 10 }));
  assert.ok(longestMs < 3_000, `a command took ${longestMs} ms`);
  assert.equal((await follower!.request<Leadership>({ kind: "leader" })).term, before.term);
});

slowTest("a state of 100 MB is stored and loaded", async () => {
  const archive = defineMachine({
    name: "archive",
    initial: { pages: new Map<number, string>() },
    commands: {
      fill({ pages }, count: number) {
        for (let page = 0; page < count; page++) pages.set(page, `${page} `.padEnd(10_000, "é text"));
      },
    },
  });
  const dataDir = temporaryDirectory();
  {
    await using engine = await Engine.open({ dataDir });
    await (await engine.machine(archive)).execute("fill", 10_000, { timeoutMs: 60_000 });
    while ((await engine.inspect.listMachines({ timeoutMs: 60_000 })).machines[0]!.stateBytes < 100e6)
      await new Promise((resolve) => setTimeout(resolve, 100));
  }
  await using engine = await Engine.open({ dataDir });
  const machine = await engine.machine(archive);
  assert.deepEqual(await machine.query(({ pages }) => [pages.size, pages.get(9_999)!.slice(0, 11)]), [10_000, "9999 é text"]);
});

test("a machine survives a recovery, works in an attached process, and the CLI lists and deletes it", async () => {
  const from = path.join(temporaryDirectory(), "data");
  {
    await using engine = await Engine.open({ dataDir: from });
    await (await engine.machine(counter)).execute("add", 5);
  }
  await Engine.recover({ from });
  await using engine = await Engine.open({ dataDir: from });
  const machine = await engine.machine(counter, { onError: () => {} });
  assert.equal(await machine.execute("add", 1), 6);
  const run = async (...parameters: readonly string[]): Promise<string> =>
    (await promisify(execFile)(process.execPath, parameters, { cwd: repoPath(".") })).stdout;
  const attached = `import { defineMachine, Engine } from "d-engine";
    const engine = await Engine.open({ dataDir: ${JSON.stringify(from)} });
    const commands = { add: (state, amount) => (state.count += amount) };
    console.log(String(await (await engine.machine(defineMachine({ name: "counter", initial: {}, commands }))).execute("add", 1)));
    await engine.close();`;
  assert.equal(await run("--input-type=module", "--eval", attached), "7\n");
  const cli = fileURLToPath(new URL("cli/main.js", import.meta.resolve("d-engine")));
  assert.match(await run(cli, "machine", "list", "--data-dir", from), /^counter +1 +\d+ +\d+ +\d+ +\d+ +v1$/m);
  assert.equal(await run(cli, "machine", "delete", "counter", "--data-dir", from), "machine counter deleted\n");
  await assert.rejects(machine.execute("add", 1), { code: "NOT_FOUND" });
});

test("the permissions of a machine's prefix decide who may run commands, and who may only query", async () => {
  await using engine = await Engine.open({ dataDir: "memory:" });
  const target = { prefix: "__d-engine/machines/counter/" };
  const password = "a long password";
  await engine.auth.addUser({ name: "root", password, roles: ["root"] });
  for (const [name, access] of [
    ["writer", "readwrite"],
    ["reader", "read"],
    ["outsider", undefined],
  ] as const) {
    await engine.auth.addRole({ name });
    if (access !== undefined) await engine.auth.grantPermission(name, { access, target });
    await engine.auth.addUser({ name, password, roles: [name] });
  }
  await engine.auth.enable();
  await using server = await serve(engine, { listen: "127.0.0.1:0", serverThreads: 1 });
  const as = (username: string) => connect({ endpoints: server.addresses, auth: { username, password }, timeoutMs: 30_000 });
  await using writer = await as("writer");
  await using reader = await as("reader");
  await using outsider = await as("outsider");
  assert.equal(await (await writer.machine(counter)).execute("add", 2), 2);
  const observed = await reader.machine(counter);
  assert.equal(await observed.query(({ count }) => count), 2);
  await assert.rejects(observed.execute("add", 1), { code: "PERMISSION_DENIED", mayHaveApplied: false });
  await assert.rejects(reader.admin.deleteMachine("counter"), { code: "PERMISSION_DENIED" });
  await assert.rejects(outsider.machine(counter), { code: "PERMISSION_DENIED" });
  assert.deepEqual((await outsider.inspect.listMachines()).machines, []);
});
