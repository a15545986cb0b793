/** So many tasks, registrations and items that their starts and stops are spread over several iterations. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { whenAborted } from "../../../client/test/wait-helpers.ts";
import { EngineError } from "../../../errors.ts";
import { PACER_JOBS_PER_ITERATION } from "../../../host/async/pacer.ts";
import { createTestCluster } from "../../../testing/test-cluster.ts";
import type { LockContext } from "../../locks/api.ts";

const NAMES = Array.from({ length: 3 * PACER_JOBS_PER_ITERATION }, (_, index) => `t${index}`);

function createWork(): { readonly signals: AbortSignal[]; readonly work: (context: LockContext) => Promise<void> } {
  const signals: AbortSignal[] = [];
  const work = ({ signal }: LockContext): Promise<void> => {
    signals.push(signal);
    return whenAborted(signal);
  };
  return { signals, work };
}

/** @guarantee tasks */
test("all work of a burst starts, and closing it leaves no key or lease", async () => {
  await using cluster = await createTestCluster({ seed: 1, nodes: 1 });
  const engine = cluster.engine("n1");
  const { signals, work } = createWork();
  const all = [
    ...NAMES.map((name) => engine.singleton(`held/singleton-${name}`, work)),
    ...NAMES.map((name) => engine.whileLeader(`held/leader-${name}`, work)),
    engine.distribute("items", NAMES, (_, context) => work(context)),
    ...(await Promise.all(NAMES.map((name) => engine.register(`held/${name}`, "")))),
  ];
  await cluster.clock.advance(3_000);
  assert.equal(signals.length, 3 * NAMES.length);
  const closing = Promise.all(all.map((each) => each.close()));
  assert.ok(all.every(({ state }) => state === "closing"));
  assert.ok(signals.filter(({ aborted }) => aborted).length <= PACER_JOBS_PER_ITERATION);
  await Promise.all([closing, cluster.clock.advance(100)]);
  assert.ok(signals.every(({ aborted }) => aborted));
  assert.deepEqual(
    [signals.length, await engine.count({ prefix: "held/" }), await engine.leases.list()],
    [3 * NAMES.length, 0, []],
  );
});

/** @guarantee tasks */
test("no function gets a live signal after close(), even if its task has to wait for its turn to stop", async () => {
  await using cluster = await createTestCluster({ seed: 1, nodes: 1 });
  const engine = cluster.engine("n1");
  let starts = 0;
  const tasks = NAMES.map((name) =>
    engine.singleton(name, ({ signal }) => {
      // The others have acquired their locks in the same batch, or are about to.
      if (!signal.aborted && ++starts === 1) for (const task of tasks.toReversed()) void task.close();
    }),
  );
  await cluster.clock.advance(3_000);
  assert.deepEqual([starts, tasks.every(({ state }) => state === "closed")], [1, true]);
});

/** @guarantee shared-ownership */
test("the loss of a lease aborts all of its items at once", async () => {
  await using cluster = await createTestCluster({ seed: 1, nodes: 1 });
  const engine = cluster.engine("n1");
  const { signals, work } = createWork();
  engine.distribute("items", NAMES, { onError: () => {} }, (_, context) => work(context));
  await cluster.clock.advance(1_000);
  const counting = whenAborted(signals[0]!).then(() => signals.filter(({ reason }) => EngineError.is(reason, "LOST")).length);
  await engine.leases.revoke((await engine.leases.list())[0]!);
  await cluster.clock.advance(100);
  assert.equal(await counting, NAMES.length);
});

/** So many that the last ones wait for seconds if the calls of the first do not complete. */
const MANY_NAMES = Array.from({ length: 14 * PACER_JOBS_PER_ITERATION }, (_, index) => `t${index}`);

test("the long polls of idle workers do not delay the work that is declared after them", async () => {
  await using cluster = await createTestCluster({ seed: 1, nodes: 1 });
  const engine = cluster.engine("n1");
  const { signals, work } = createWork();
  for (const name of MANY_NAMES) engine.queue(name).work(() => {});
  engine.singleton("last", work);
  await cluster.clock.advance(200);
  assert.equal(signals.length, 1);
});

test("during an outage, work that waits for its turn to start can time out, be aborted and be closed", async () => {
  await using cluster = await createTestCluster({ seed: 1, engine: { log: () => {} } });
  const engine = cluster.engine("n1");
  cluster.partition(["n2", "n3"]);
  const startedAt = cluster.clock.now().getTime();
  const elapsedMs = (): number => cluster.clock.now().getTime() - startedAt;
  const failure = (error: EngineError): [string, number] => [error.code, elapsedMs()];
  const controller = new AbortController();
  const tasks = MANY_NAMES.map((name) => engine.singleton(name, () => {}));
  const aborted = engine.register("aborted", "", { signal: controller.signal }).then(() => assert.fail(), failure);
  const queued = engine.register("queued", "", { timeoutMs: 200 }).then(() => assert.fail(), failure);
  const started = engine.register("started", "", { timeoutMs: 2_000 }).then(() => assert.fail(), failure);
  controller.abort();
  await tasks.at(-1)!.close();
  assert.ok(elapsedMs() < 100);
  assert.deepEqual(await aborted, ["ABORTED", 0]);
  assert.deepEqual(await queued, ["TIMEOUT", 200]);
  const [code, afterMs] = await started;
  assert.ok(code === "TIMEOUT" && afterMs >= 2_000 && afterMs < 2_300, `${code} after ${afterMs} ms`);
});

test("the registrations that wait for the cluster share one warning", async () => {
  const warnings: string[] = [];
  await using cluster = await createTestCluster({ seed: 1, engine: { log: ({ message }) => void warnings.push(message) } });
  cluster.partition(["n1"], ["n2"], ["n3"]);
  const registering = Promise.all(NAMES.map((name) => cluster.engine("n1").register(name, "")));
  await cluster.clock.advance(20_000);
  cluster.heal();
  await registering;
  assert.equal(warnings.filter((message) => message.startsWith("waiting for the cluster: register(")).length, 1);
});

test("many tasks that fail everywhere move the leadership no more often than one", async () => {
  await using cluster = await createTestCluster({ seed: 1, engine: { log: () => {} } });
  const { signals, work } = createWork();
  for (const engine of cluster.engines) engine.whileLeader("healthy", work);
  for (const name of NAMES.slice(0, 8)) {
    for (const engine of cluster.engines) engine.whileLeader(name, { onError: () => {} }, () => assert.fail());
    await cluster.clock.advance(30_000);
  }
  assert.ok(signals.length <= 1 + cluster.engines.length, `the healthy task has started ${signals.length} times`);
});

test("a member that loses the leadership while whileLeader() starts reports no error", async () => {
  await using cluster = await createTestCluster({ seed: 1, engine: { log: () => {} } });
  const [first, second] = [cluster.engine("n1"), cluster.engine("n2")];
  const errors: unknown[] = [];
  await first.cluster.moveLeader(first.memberId);
  for (const engine of cluster.engines) engine.whileLeader("task", { onError: (error) => errors.push(error) }, createWork().work);
  await cluster.clock.advance(2_000);
  await first.cluster.moveLeader(second.memberId);
  while (!second.isLeader()) await cluster.clock.advance(1);
  cluster.partition(["n2"], ["n1", "n3"]);
  await cluster.clock.advance(10_000);
  assert.deepEqual(
    errors.filter((error) => !EngineError.is(error, "LOST")),
    [],
  );
});
