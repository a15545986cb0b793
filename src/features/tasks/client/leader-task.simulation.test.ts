import assert from "node:assert/strict";
import { test } from "node:test";
import { buildSimulator, type Edit } from "../../../../test/simulation/mutants/mutant-bundle.ts";
import { unlessShort } from "../../../../test/support/depth.ts";
import { OwnLeadership } from "../../../client/cluster/own-leadership.ts";
import { Replicas } from "../../../client/test/replicas.ts";
import { whenAborted } from "../../../client/test/wait-helpers.ts";
import { scopeOf } from "../../../client/scope/scope.ts";
import { EngineError } from "../../../errors.ts";
import { SCENARIO_NAMES, simulate } from "../test/leader-task-scenarios.ts";

for (const name of SCENARIO_NAMES) test(name, (context) => simulate(context, name));

test("a function that returns runs once per leadership and keeps its signal, and one that throws restarts", async (context) => {
  const sim = await Replicas.open(context);
  const [follower, , leader] = sim.engines;
  const signals: AbortSignal[] = [];
  const errors: unknown[] = [];
  const work = leader.whileLeader("returns", ({ signal }) => signals.push(signal));
  leader.whileLeader("throws", { onError: (error) => errors.push(error) }, () => Promise.reject(new Error("again")));
  await sim.advance(5_000);
  assert.deepEqual([signals.length, signals[0]!.aborted, work.state, errors.length], [1, false, "running", 3]);
  await sim.wait(leader.cluster.moveLeader(follower.memberId));
  await sim.advance(100);
  assert.deepEqual([signals[0]!.reason.code, work.state], ["LOST", "waiting"]);
  await sim.wait(work.close());
});

test("a function that ignores its signal is reported, and runs again when its member leads again", async (context) => {
  const sim = await Replicas.open(context);
  const [follower, , leader] = sim.engines;
  const tokens: number[] = [];
  const errors: unknown[] = [];
  leader.whileLeader("hangs", { onError: (error) => errors.push(error) }, async ({ token, signal }) => {
    await (tokens.push(token) === 1 ? new Promise(() => {}) : whenAborted(signal));
  });
  await sim.advance(500);
  await sim.wait(leader.cluster.moveLeader(follower.memberId));
  await sim.advance(1_000);
  await sim.wait(leader.cluster.moveLeader(leader.memberId));
  await sim.advance(3_000);
  assert.deepEqual([tokens.length, errors], [1, []]);
  await sim.advance(2_000);
  assert.match(String(errors), /^TimeoutError: the function of hangs still runs 5000 ms after its signal aborted/);
  assert.ok(tokens.length === 2 && tokens[1]! > tokens[0]!);
});

test("a takeover that the leader rejects is reported, and tried again", async (context) => {
  const sim = await Replicas.open(context);
  const [follower] = sim.engines;
  const reason = "it has not caught up";
  const reject = () => Promise.reject(new EngineError("REJECTED", reason, { reason }));
  context.mock.method(OwnLeadership.prototype, "takeOver", reject, { times: 1 });
  const warnings: string[] = [];
  Object.assign(scopeOf(follower).host, { log: ({ message }: { message: string }) => warnings.push(message) });
  const work = follower.whileLeader("job", () => {});
  await sim.advance(30_000);
  assert.match(warnings[0]!, /job cannot be taken over from n3: it has not caught up/);
  assert.equal(work.state, "running");
});

test("during a deployment that replaces a singleton, the leader waits for it as for any holder", async (context) => {
  const sim = await Replicas.open(context);
  const old = sim.engines[0].singleton("job", ({ signal }) => whenAborted(signal));
  await sim.advance(500);
  const next = sim.engines[2].whileLeader("job", () => {});
  await sim.advance(20_000);
  assert.deepEqual([old.state, next.state], ["running", "waiting"]);
  await sim.wait(old.close());
  await sim.advance(100);
  assert.equal(next.state, "running");
});

const MUTANTS: Readonly<Record<string, Edit & { readonly scenario: number; readonly failure: RegExp }>> = {
  "a new leader waits for its predecessor's lease": {
    file: "features/tasks/client/predecessors.ts",
    find: "claim.term >= own.term",
    replace: "true",
    scenario: 0,
    failure: /a successor has started/,
  },
  "a new leader does not wait for a live predecessor": {
    file: "features/tasks/client/predecessors.ts",
    find: "if (mayBeStopping(claim))",
    replace: "if (false)",
    scenario: 1,
    failure: /the runs do not overlap/,
  },
  "a deposed leader keeps working": {
    file: "features/tasks/client/leader-task.ts",
    find: "tenure.cancel(() => lostError(name))",
    replace: "undefined",
    scenario: 3,
    failure: /the runs do not overlap/,
  },
  "a run relies on its lease alone": {
    file: "features/tasks/client/leader-task.ts",
    find: "Math.min(context.remainingMs(), leadership.remainingMs())",
    replace: "context.remainingMs()",
    scenario: 4,
    failure: /the old run knows at once/,
  },
  "a new leader goes by the reported liveness": {
    file: "features/tasks/client/predecessors.ts",
    find: "!silentPeers.includes(memberId)",
    replace: "status.node.members.alive.includes(memberId)",
    scenario: 5,
    failure: /the runs do not overlap/,
  },
  "a takeover has no backoff": {
    file: "features/tasks/client/leader-takeover.ts",
    find: "this.#scope.host.clock.now() >= retryAt",
    replace: "true",
    scenario: 7,
    failure: /the leadership does not flap/,
  },
};

for (const [name, { scenario, failure, ...edit }] of unlessShort(Object.entries(MUTANTS)))
  test(`detects the mutant: ${name}`, async (context) => {
    const built = await buildSimulator<typeof simulate>([edit], "src/features/tasks/test/leader-task-scenarios.ts");
    context.after(built.close);
    await assert.rejects(built.simulate(context, SCENARIO_NAMES[scenario]!), failure);
  });
