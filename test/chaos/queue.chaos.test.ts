/**
 * Queues with real processes and real time. In the first test, three members and two clients each produce and process jobs.
 */
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { connect, Engine, type Client } from "d-engine";
import { until } from "../../src/host/test/until.ts";
import { SimRandom } from "../../src/testing/simulated/sim-random.ts";
import { NodeProcess } from "../support/process-cluster.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { ChaosMembers } from "./members.ts";
import { Nemesis } from "./nemesis.ts";
import { ProxyNetwork } from "./proxy-network.ts";
import { CHAOS_QUEUE, COMPLETIONS, TOKENS, type QueueLoadCommand, type QueueNotification } from "./queue-load.ts";
import { firstSeed, scaled, unlessShort } from "../support/depth.ts";

const SECONDS = scaled(15);
const SEED = firstSeed();
const NAMES = ["n1", "n2", "n3"];
const MEMBER_FAULTS = [
  "kill -9",
  "kill -9 of the leader",
  "kill -9 of all",
  "pause",
  "pause of the leader",
  "partition in halves",
  "partition, leader alone",
  "partition, one way",
];
/** Faults last up to one and a half times a worker's TTL, so that some workers survive them. */
const FAULT_MS_MAX = 6_000;
const DRAIN_MS_MAX = 120_000;

class QueueHistory {
  readonly acknowledged: string[] = [];
  readonly violations: string[] = [];
  readonly runs = new Map<string, { readonly token: number; readonly attempt: number }[]>();
  readonly #tokens = new Set<number>();
  readonly #lastTokens = new Map<number, number>();

  readonly record = (notification: unknown): void => {
    const event = notification as QueueNotification;
    if (event.queue === "added") this.acknowledged.push(...event.ids);
    else if (event.queue === "error") this.violations.push(event.text);
    else {
      const { id, token, pid } = event;
      if (this.#tokens.has(token) || token < (this.#lastTokens.get(pid) ?? 0)) this.violations.push(`token ${token} is stale`);
      this.#tokens.add(token);
      this.#lastTokens.set(pid, token);
      this.runs.set(id, [...(this.runs.get(id) ?? []), event]);
    }
  };

  async check(client: Client): Promise<void> {
    const [completions, tokens] = [await readAll(client, COMPLETIONS), await readAll(client, TOKENS)];
    assert.deepEqual(this.violations, []);
    // The report of a run is lost if its process is killed first, so only a staged write proves a completion.
    for (const id of this.acknowledged) assert.ok(id.startsWith("p") || completions.has(id), `job ${id} is lost`);
    for (const [id, count] of completions) assert.equal(count, 1, `the writes of job ${id} are applied once`);
    for (const [id, runs] of this.runs) {
      const attempts = runs.toSorted((a, b) => a.token - b.token).map(({ attempt }) => attempt);
      assert.ok(
        attempts.every((attempt, at) => attempt >= (attempts[at - 1] ?? 0)),
        `later attempts of job ${id} have higher tokens`,
      );
      if (id.startsWith("s"))
        assert.ok(
          runs.every(({ token }) => token <= tokens.get(id)!),
          `job ${id} is completed by its last owner`,
        );
    }
    const queue = client.queue(CHAOS_QUEUE);
    for (const id of this.acknowledged)
      if (!this.runs.has(id)) assert.equal((await queue.get(id))?.state, "completed", `job ${id} is lost`);
  }
}

async function readAll(client: Client, prefix: string): Promise<Map<string, number>> {
  const numbers = new Map<string, number>();
  for await (const kv of client.scan({ prefix })) numbers.set(kv.key.slice(prefix.length), Number(kv.text()));
  return numbers;
}

async function startMembers(t: TestContext, history: QueueHistory): Promise<ChaosMembers> {
  const members = new ChaosMembers({
    directory: temporaryDirectory(),
    network: await ProxyNetwork.open(NAMES),
    names: NAMES,
    initialMembers: NAMES,
    log: () => {},
    onNotification: history.record,
    onViolation: (violation) => history.violations.push(violation),
  });
  t.after(() => members.close());
  await members.start();
  return members;
}

/** @guarantee jobs */
test("no job is lost or completes twice while workers, producers and members are killed, paused and partitioned", async (t) => {
  const history = new QueueHistory();
  const members = await startMembers(t, history);
  const endpoints = members.all.map(({ clientAddress }) => clientAddress);
  await using observer = await connect({ endpoints, timeoutMs: 60_000, connectTimeoutMs: 60_000 });
  const queue = observer.queue(CHAOS_QUEUE);
  await queue.configure({ keepCompleted: { maxCount: 1e9 } });
  const program = new URL("queue-process.ts", import.meta.url);
  const clients = ["c1", "c2"].map((name) => {
    return new NodeProcess<QueueLoadCommand>(name, {
      program,
      args: endpoints,
      onNotification: (_, told) => history.record(told),
    });
  });
  t.after(() => Promise.all(clients.map((client) => client.kill())));
  const random = new SimRandom(SEED);
  const endsAt = performance.now() + SECONDS * 1_000;
  let faults = 0;
  const injectMemberFaults = async (): Promise<void> => {
    const nemesis = new Nemesis(members, { random: random.split("nemesis"), log: () => {} });
    const loaded = new WeakSet<object>();
    for (let kinds: string[] = []; ; faults++) {
      for (const { node } of members.all)
        if (!loaded.has(node!) && loaded.add(node!)) await node!.request({ kind: "startQueueLoad" });
      if (performance.now() > endsAt) return;
      await sleep(2_000 + random.below(3_000));
      if (kinds.length === 0) kinds = random.shuffle(MEMBER_FAULTS);
      await nemesis.inject(kinds.pop()!, random.below(FAULT_MS_MAX));
    }
  };
  const injectClientFaults = async (client: (typeof clients)[number]): Promise<void> => {
    for (const own = random.split(client.name); ; faults++) {
      if (!client.isRunning) await client.start().then(() => client.request({ kind: "startQueueLoad" }));
      if (performance.now() > endsAt) return;
      await sleep(own.below(8_000));
      assert.ok(client.isRunning, `${client.name} has crashed`);
      if (own.chance(0.4)) await client.kill();
      else {
        client.signal("SIGSTOP");
        await sleep(own.below(FAULT_MS_MAX));
        client.signal("SIGCONT");
      }
    }
  };
  await Promise.all([injectMemberFaults(), ...clients.map(injectClientFaults)]);
  await Promise.all(clients.map((client) => client.request({ kind: "stopProducer" })));
  await Promise.all(members.all.map(({ node }) => node!.request({ kind: "stopProducer" })));
  for (const deadline = performance.now() + DRAIN_MS_MAX; ; await sleep(200)) {
    const { waiting, delayed, active, failed } = await queue.getCounts();
    if (waiting + delayed + active + failed === 0) break;
    assert.ok(performance.now() < deadline, `jobs are stuck: ${JSON.stringify({ waiting, delayed, active, failed })}`);
  }
  await history.check(observer);
  const reruns = [...history.runs.values()].filter((runs) => runs.length > new Set(runs.map(({ attempt }) => attempt)).size);
  t.diagnostic(`${faults} faults, ${history.acknowledged.length} jobs, of which ${reruns.length} were interrupted`);
  assert.ok(history.acknowledged.length > 100);
});

const blockFor = (ms: number): void => void Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
const block = (): void => blockFor(500);

/** The server has its own process, which the handlers do not block. */
async function connectToServer(t: TestContext): Promise<Awaited<ReturnType<typeof connect>>> {
  const program = `
    import { Engine } from "d-engine";
    import { serve } from "d-engine/server";
    const server = await serve(await Engine.open({ dataDir: "memory:" }), { listen: "127.0.0.1:0" });
    console.log(server.addresses[0]);`;
  const child = spawn(process.execPath, ["--input-type=module", "--eval", program], { stdio: ["ignore", "pipe", "inherit"] });
  t.after(() => child.kill("SIGKILL"));
  const client = await connect({ endpoints: [String(await once(child.stdout, "data")).trim()], connectTimeoutMs: 60_000 });
  // A client renews its leases on the calling thread until its renewal thread has started.
  await until(async () => {
    await using lease = await client.lease({ ttlMs: 2_000 });
    await client.get("key");
    blockFor(2_000);
    return lease.remainingMs() > 0;
  }, 60_000);
  return client;
}

for (const where of ["embedded", "through connect()"]) {
  for (const [kind, handler] of [
    ["plain", block],
    ...unlessShort([
      ["blocking after a microtask", () => Promise.resolve().then(block)],
      ["blocking after a timer", () => sleep(10).then(block)],
    ] as const),
  ] as const) {
    /** @guarantee jobs */
    test(`a batch of synchronous handlers does not add up to a dead worker: ${kind}, ${where}`, async (t) => {
      await using client = where === "embedded" ? await Engine.open({ dataDir: temporaryDirectory() }) : await connectToServer(t);
      const queue = client.queue("q");
      const jobs = await queue.addBulk(Array.from({ length: 14 }, () => ({ data: null, maxStalls: 0 })));
      queue.work({ concurrency: 14, leaseTtlMs: 3_000, maxAppLagMs: 3_000 }, handler);
      for (const { id } of jobs) await queue.waitForResult(id);
    });
  }
}
