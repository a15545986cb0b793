/** Scenarios of whileLeader() on three simulated members, for the shipped code and for mutants. */
import assert from "node:assert/strict";
import type { TestContext } from "node:test";
import { Replicas } from "../../../client/test/replicas.ts";
import { whenAborted } from "../../../client/test/wait-helpers.ts";
import { diagnose } from "../../../doctor/diagnose.ts";
import type { Engine } from "../../../engine/engine.ts";
import type { LockContext } from "../../locks/api.ts";
import { TAKEOVER } from "../limits.ts";

/** How long Linux tries to connect to a host that drops its packets. */
const CONNECT_TIMEOUT_MS = 127_000;

interface Run {
  readonly member: string;
  readonly context: LockContext;
  readonly startedAt: number;
  endedAt?: number;
}

/** Declares the task on every member. n3 leads at first. Each run takes `stopMs` to end after its signal. */
async function start(context: TestContext, stopMs = 0): Promise<{ sim: Replicas; runs: Run[]; declare(engine: Engine): void }> {
  const sim = await Replicas.open(context);
  const runs: Run[] = [];
  const declare = (engine: Engine): void =>
    void engine.whileLeader("tasks/lead", { onError: () => {} }, async (lock) => {
      const run: Run = { member: engine.name, context: lock, startedAt: sim.now };
      runs.push(run);
      await whenAborted(lock.signal);
      await sim.sleep(stopMs);
      run.endedAt = sim.now;
    });
  for (const engine of sim.engines) declare(engine);
  await sim.advance(3_000);
  assert.deepEqual(
    runs.map(({ member }) => member),
    ["n3"],
    "only the leader runs the function",
  );
  return { sim, runs, declare };
}

/** Declares work that fails after `attemptMs` on the broken members. `starts` has the member of each run. */
async function startFailing(
  context: TestContext,
  attemptMs: number,
  isBroken: (member: string) => boolean,
  restartDelayMs?: number,
) {
  const sim = await Replicas.open(context);
  const starts: string[] = [];
  for (const engine of sim.engines)
    engine.whileLeader("tasks/lead", { onError: () => {}, restartDelayMs }, async () => {
      starts.push(engine.name);
      await sim.sleep(attemptMs);
      if (isBroken(engine.name)) throw new Error("no database");
    });
  return { sim, starts };
}

async function assertFenced(sim: Replicas, [old, next]: readonly Run[]): Promise<void> {
  assert.ok(next!.context.token > old!.context.token, "the successor has a higher token");
  const write = { success: [{ put: "owner", value: "" }] } as const;
  await assert.rejects(sim.wait(old!.context.txn(write)), { code: "LOST" }, "the old run is fenced");
  await sim.wait(next!.context.txn(write));
}

const SCENARIOS = {
  "a successor starts within a second of a kill, and the preferred member takes the work back": async (context) => {
    const { sim, runs, declare } = await start(context);
    sim.kill(sim.node("n3"));
    await sim.advance(1_000);
    assert.equal(runs.length, 2, "a successor has started");
    sim.start(sim.node("n3"));
    await sim.advance(1_000);
    declare(sim.engines[2]);
    await sim.advance(20_000);
    assert.deepEqual([runs.length, runs[2]!.member], [3, "n3"]);
    await assertFenced(sim, runs.slice(1));
  },

  /** @guarantee tasks */
  "after a transfer, the successor waits until the old function has settled": async (context) => {
    const { sim, runs } = await start(context, 2_000);
    await sim.wait(sim.engines[2].cluster.moveLeader(sim.engines[0].memberId));
    await sim.advance(100);
    assert.ok(runs[0]!.context.signal.aborted, "the deposed leader is told to stop");
    await sim.advance(2_200);
    assert.ok(runs[1]!.startedAt >= runs[0]!.endedAt!, "the runs do not overlap");
  },

  "a function that ignores its signal delays the successor for five seconds, and is fenced": async (context) => {
    const { sim, runs } = await start(context, 60_000);
    await sim.wait(sim.engines[2].cluster.moveLeader(sim.engines[0].memberId));
    await sim.advance(4_500);
    assert.equal(runs.length, 1, "the runs do not overlap yet");
    await sim.advance(1_000);
    assert.equal(runs.length, 2, "a successor has started");
    await assertFenced(sim, runs);
  },

  "a leader that is cut off stops before its successor starts": async (context) => {
    const { sim, runs } = await start(context);
    for (let checks = 0; checks < 100; checks++) {
      await sim.advance(10);
      assert.ok(runs[0]!.context.remainingMs() > 500, "a healthy leader can rely on its leadership");
    }
    sim.isolate("n3");
    await sim.advance(3_500);
    assert.equal(runs.length, 2, "a successor has started");
    assert.ok(runs[1]!.startedAt >= runs[0]!.endedAt!, "the runs do not overlap");
  },

  /** @guarantee tasks */
  "a paused leader wakes up fenced": async (context) => {
    const { sim, runs } = await start(context);
    sim.pause(sim.node("n3"));
    await sim.advance(3_500);
    assert.equal(runs.length, 2, "a successor has started");
    sim.resume(sim.node("n3"));
    assert.equal(runs[0]!.context.remainingMs(), 0, "the old run knows at once");
    assert.throws(() => runs[0]!.context.throwIfLost(), { code: "LOST" });
    await assertFenced(sim, runs);
    assert.ok(runs[0]!.context.signal.aborted);
  },

  "a leader that has often been unreachable still hands over without an overlap": async (context) => {
    const { sim, runs } = await start(context, 3_000);
    const [flapping, next] = sim.engines;
    const isAlive = async (): Promise<boolean> =>
      (await sim.wait(next.listMembers())).members.some((member) => member.id === flapping.memberId && member.isAlive);
    for (let flaps = 0; flaps < 4; flaps++) {
      while (!(await isAlive())) await sim.advance(100);
      sim.pause(sim.node("n1"));
      await sim.advance(4_000);
      sim.resume(sim.node("n1"));
    }
    for (const { memberId } of [flapping, next]) {
      await sim.advance(1_000);
      assert.ok(!(await isAlive()));
      await sim.wait(next.cluster.moveLeader(memberId));
      await sim.advance(3_500);
    }
    assert.deepEqual(
      runs.map(({ member }) => member),
      ["n3", "n1", "n2"],
    );
    assert.ok(runs[2]!.startedAt >= runs[1]!.endedAt!, "the runs do not overlap");
  },

  /** @guarantee tasks */
  "work that keeps failing on the leader moves within 30 seconds, and stays away": async (context) => {
    for (const attemptMs of [0, 10_000]) {
      const { sim, starts } = await startFailing(context, attemptMs, (member) => member === "n3");
      await sim.advance(30_000);
      assert.notEqual(starts.at(-1), "n3", "the work has moved");
      const findings = diagnose(await sim.wait(sim.engines[2].maintenance.getDiagnostics()));
      assert.match(
        findings.find(({ check }) => check === "task")!.message,
        /"tasks\/lead" has moved.* failing on n3 .*no database/,
      );
      const count = starts.length;
      await sim.advance(120_000);
      assert.equal(starts.length, count, "the preferred member does not take it back");
    }
  },

  "work that fails everywhere tries each member once, and then stays": async (context) => {
    const { sim, starts } = await startFailing(context, 0, () => true);
    await sim.advance(300_000);
    const members = starts.filter((member, at) => member !== starts[at - 1]);
    assert.deepEqual(members.toSorted(), ["n1", "n2", "n3"], "the leadership does not flap");
  },

  "work moves from a leader that does not run it, but not to a member in maintenance": async (context) => {
    const sim = await Replicas.open(context);
    const [first, second, third] = sim.engines;
    const work = third.whileLeader("tasks/lead", () => {});
    await sim.wait(third.cluster.moveLeader(first.memberId));
    await sim.advance(30_000);
    assert.ok(first.isLeader() && work.state === "waiting");
    const moved = second.whileLeader("tasks/lead", () => {});
    await sim.advance(10_000);
    assert.ok(second.isLeader() && moved.state === "running", "the work has moved");
  },

  "work that fails slowly, or restarts slowly, moves after its second failure": async (context) => {
    for (const [attemptMs, restartDelayMs] of [
      [CONNECT_TIMEOUT_MS, 1_000],
      [0, 60_000],
    ] as const) {
      const { sim, starts } = await startFailing(context, attemptMs, (member) => member === "n3", restartDelayMs);
      await sim.advance(2 * attemptMs + restartDelayMs + 10_000);
      assert.notEqual(starts.at(-1), "n3", "the work has moved");
    }
  },

  "work that fails slowly everywhere tries each member once, and then stays": async (context) => {
    const { sim, starts } = await startFailing(context, 65_000, () => true);
    await sim.advance(600_000);
    const members = starts.filter((member, at) => member !== starts[at - 1]);
    assert.deepEqual(members.toSorted(), ["n1", "n2", "n3"], "the leadership does not flap");
  },

  "a member that has lost the work to a takeover can take it back once it runs it": async (context) => {
    const sim = await Replicas.open(context);
    const [first, , third] = sim.engines;
    const early = first.whileLeader("tasks/lead", () => {});
    await sim.advance(10_000);
    const late = third.whileLeader("tasks/lead", () => {});
    await sim.advance(30_000);
    assert.deepEqual([early.state, late.state], ["running", "waiting"]);
    await sim.wait(early.close());
    await sim.advance(10_000);
    assert.equal(late.state, "running", "the work has moved");
  },

  "a member in maintenance takes nothing over, also if its work was failing": async (context) => {
    const sim = await Replicas.open(context);
    const [first, , third] = sim.engines;
    third.whileLeader("tasks/lead", { onError: () => {} }, () => Promise.reject(new Error("no database")));
    await sim.advance(2_000);
    await sim.wait(third.cluster.moveLeader(first.memberId));
    const { term } = third.leader()!;
    await sim.advance(TAKEOVER.backoffMsMin + 20_000);
    assert.equal(first.leader()?.term, term, "the leadership has stayed");
  },
} satisfies Record<string, (context: TestContext) => Promise<void>>;

export const SCENARIO_NAMES: readonly string[] = Object.keys(SCENARIOS);

export function simulate(context: TestContext, name: string): Promise<void> {
  return SCENARIOS[name as keyof typeof SCENARIOS](context);
}
