/**
 * The locks, elections and resolvers of other clients beside the embedded engine's, as the guides to locks and to service
 * registries describe them. GO_RECIPES is built from peers/go-recipes, and PYTHON_RECIPES has aetcd and etcd3gw.
 */
import assert from "node:assert/strict";
import { describe, test, type TestContext } from "node:test";
import type { Engine, Leadership, Lock } from "d-engine";
import { Etcd3 } from "etcd3";
import { CliProcess } from "../../src/cli/test/processes.ts";
import { waitForQueueLength, whenAborted } from "../../src/client/test/wait-helpers.ts";
import { stampKeyOf } from "../../src/core/feature-keys.ts";
import { until } from "../../src/host/test/until.ts";
import { startServed } from "../../src/server/test/wire.ts";
import { repoPath } from "../support/paths.ts";

const { GO_RECIPES: go, PYTHON_RECIPES: python } = process.env;
const skip = (go === undefined || python === undefined) && "GO_RECIPES or PYTHON_RECIPES is not set";
const options = { skip, concurrency: true, timeout: 90_000 };
/** Outlasts the tests, so that none passes by waiting for an old holder's lease to expire. */
const LONG_LEASE = { leaseTtlMs: 600_000 };

const startGo = (context: TestContext, ...args: string[]): CliProcess => new CliProcess(context, args, { command: [go!] });

async function runGo(context: TestContext, ...args: string[]): Promise<string> {
  const program = startGo(context, ...args);
  assert.equal(await program.exited, 0, program.stderr);
  return program.stdout.trim();
}

async function callRpc(address: string, method: string, request: object): Promise<{ readonly kv?: { readonly value: string } }> {
  const response = await fetch(`http://${address}/v3/${method}`, { method: "POST", body: JSON.stringify(request) });
  assert.equal(response.status, 200, method);
  return (await response.json()) as { readonly kv?: { readonly value: string } };
}

async function untilStamped(engine: Engine, { key }: Lock | Leadership): Promise<void> {
  await until(async () => (await engine.get(stampKeyOf(key))) !== undefined);
}

/** Watches an election through Go, npm's etcd3 and the Election service. npm's etcd3 puts "election/" before the name. */
async function observeElection(context: TestContext, address: string) {
  const name = "election/billing";
  const client = new Etcd3({ hosts: address });
  const election = client.election("billing");
  const npmValues: string[] = [];
  const observer = await election.observe();
  observer.on("change", (value) => value === undefined || npmValues.push(value)).on("error", () => {});
  const goObserver = startGo(context, "observe", address, name);
  const stop = new AbortController();
  const request = { method: "POST", body: JSON.stringify({ name: btoa(name) }), signal: stop.signal };
  let stream = "";
  void fetch(`http://${address}/v3/election/observe`, request)
    .then(async ({ body }) => {
      for await (const chunk of body!) stream += Buffer.from(chunk as Uint8Array).toString();
    })
    .catch(() => {});
  const readObserved = (): string[][] => [
    npmValues,
    goObserver.stdout.split("\n").slice(0, -1),
    Array.from(stream.matchAll(/"value":"(.*?)"/g), ([, value]) => atob(value!)),
  ];
  return {
    name,
    /** Asserts that every client names the last of these leaders, and has seen exactly these. */
    async assertLeaders(...values: string[]): Promise<void> {
      const { kv } = await callRpc(address, "election/leader", { name: btoa(name) });
      const leaders = [atob(kv!.value), await election.leader(), await runGo(context, "leader", address, name)];
      assert.deepEqual(new Set(leaders), new Set(values.slice(-1)));
      await until(() => readObserved().every((observed) => observed.at(-1) === values.at(-1)));
      for (const observed of readObserved()) assert.deepEqual([...new Set(observed)], values);
    },
    async [Symbol.asyncDispose](): Promise<void> {
      stop.abort();
      await observer.cancel();
      client.close();
    },
  };
}

const REMOVALS: Readonly<Record<string, (engine: Engine, address: string, lock: Lock | Leadership) => Promise<unknown>>> = {
  deleted: (engine, _address, { key }) => engine.delete(key),
  resigned: (_engine, address, { key, token }) => callRpc(address, "election/resign", { leader: { key: btoa(key), rev: token } }),
  unlocked: (_engine, address, { key }) => callRpc(address, "lock/unlock", { key: btoa(key) }),
  released: (_engine, _address, lock) => lock.close(),
};

/** @guarantee locks */
void describe("etcd's clients see only candidates during long holds", options, () => {
  for (const [removal, remove] of Object.entries(REMOVALS)) {
    void test(`when a leader's key is ${removal}, they name its successor and nobody else`, async (context) => {
      const { engine, address } = await startServed(context);
      await using observers = await observeElection(context, address);
      const first = await engine.election(observers.name).campaign({ value: "node", ...LONG_LEASE });
      await untilStamped(engine, first);
      const successor = startGo(context, "campaign", address, observers.name);
      await waitForQueueLength(engine, observers.name, 2);
      await observers.assertLeaders("node");
      await remove(engine, address, first);
      await successor.waitForOutput(/held/);
      await observers.assertLeaders("node", "go");
    });

    void test(`when a holder's key is ${removal}, their waiters do not wait for its lease`, async (context) => {
      const { engine, address } = await startServed(context);
      const locks = await Promise.all(["go", "rpc"].map((name) => engine.lock(name, LONG_LEASE)));
      for (const lock of locks) await untilStamped(engine, lock);
      const waiters = [
        startGo(context, "lock", address, "go").waitForOutput(/held/),
        callRpc(address, "lock/lock", { name: btoa("rpc") }),
      ];
      for (const name of ["go", "rpc"]) await waitForQueueLength(engine, name, 2);
      for (const lock of locks) await remove(engine, address, lock);
      await Promise.all([...waiters, ...locks.map(({ signal }) => whenAborted(signal))]);
    });
  }

  void test("a schedule that has run and stopped leaves its lock free", async (context) => {
    const { engine, address } = await startServed(context);
    let runs = 0;
    const task = engine.schedule("report", { everyMs: 1_000 }, () => runs++);
    await until(() => runs > 0);
    await engine.admin.pauseSchedule("report");
    await task.close();
    await startGo(context, "lock", address, "report").waitForOutput(/held/);
  });
});

void describe("the locks that the guide warns of", options, () => {
  const script = repoPath("test/interop/peers/python/locks.py");
  const commands = { aetcd: [python!, script, "aetcd"], etcd3gw: [python!, script, "etcd3gw"], RLock: [go!, "read-lock"] };
  for (const [library, command] of Object.entries(commands))
    void test(`${library} neither waits for our holder nor blocks the next`, async (context) => {
      const { engine, address } = await startServed(context);
      const ours = await engine.lock("report");
      await new CliProcess(context, [address, "report"], { command }).waitForOutput(/^held/);
      assert.equal(ours.signal.aborted, false);
      await ours.release();
      assert.notEqual(await engine.tryLock("report"), undefined);
    });

  void test("the write lock of RWMutex waits for our holder, but does not block the next", async (context) => {
    const { engine, address } = await startServed(context);
    const ours = await engine.lock("report");
    const theirs = startGo(context, "write-lock", address, "report");
    await waitForQueueLength(engine, "report", 2);
    await untilStamped(engine, ours);
    assert.equal(theirs.stdout, "");
    await ours.release();
    await theirs.waitForOutput(/held/);
    assert.notEqual(await engine.tryLock("report"), undefined);
  });
});

void describe("the value of a registry's key", options, () => {
  void test("gRPC's etcd resolver needs JSON, and skips a plain address", async (context) => {
    const { engine, address } = await startServed(context);
    await engine.register("services/json/n1", JSON.stringify({ Addr: address }));
    await engine.register("services/plain/n1", address);
    assert.equal(await runGo(context, "resolve", address, "services/json"), "OK");
    assert.equal(await runGo(context, "resolve", address, "services/plain"), "DeadlineExceeded");
  });

  void test("go-zero takes the whole value for the address", async (context) => {
    const { engine, address } = await startServed(context);
    for (const [name, value] of Object.entries({ plain: "10.0.0.7:8080", json: '{"Addr":"10.0.0.7:8080"}' })) {
      await engine.register(`services/${name}/n1`, value);
      assert.equal(await runGo(context, "go-zero", address, `services/${name}`), `[${value}]`);
    }
  });
});
