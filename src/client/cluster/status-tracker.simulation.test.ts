/** What an application learns about its cluster from the getters and their streams. */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { Engine } from "../../engine/engine.ts";
import { FaultyCluster } from "../../testing/test/faulty-cluster.ts";
import { createTestCluster } from "../../testing/test-cluster.ts";
import type { Members } from "../cluster.ts";
import { Replicas } from "../test/replicas.ts";

function follow<T>(stream: AsyncIterable<T>, onEvent: (event: T) => void): void {
  const consume = async (): Promise<void> => {
    for await (const event of stream) onEvent(event);
  };
  void consume();
}

/** Returns the changes of a member's `isAlive`, as another one sees them from now on. */
function followLiveness(observer: Engine, name: string): boolean[] {
  const changes: boolean[] = [];
  let last = true;
  follow(observer.watchMembers(), ({ members }) => {
    const { isAlive } = members.find((member) => member.name === name)!;
    if (isAlive !== last) changes.push((last = isAlive!));
  });
  return changes;
}

const summarize = ({ members }: Members): string =>
  members
    .map(({ name, isAlive, isLeader }) => `${name} ${isLeader ? "leader" : isAlive === true ? "alive" : "dead"}`)
    .toSorted()
    .join(", ");

test("every event agrees with the getters, and every change of a getter has an event", async (context) => {
  const sim = await Replicas.open(context);
  const read = (engine: Engine): unknown => [engine.leader(), engine.isLeader()];
  const seen = new Map<Engine, { leader?: unknown; state?: unknown; leading?: string | undefined }>();
  const disagreements: unknown[] = [];
  const observe = (engine: Engine): void => {
    const last: NonNullable<ReturnType<typeof seen.get>> = {};
    seen.set(engine, last);
    follow(engine.watchLeader(), (leader) => {
      if (leader !== engine.leader() || engine.isLeader() !== (leader?.name === engine.name)) disagreements.push(leader);
      last.leader = read(engine);
    });
    follow(engine.watchState(), (state) => (last.state = state));
    follow(engine.watchMembers(), ({ members }) => (last.leading = members.find(({ isLeader }) => isLeader)?.id));
  };
  const check = async (forMs: number): Promise<void> => {
    for (let elapsedMs = 0; elapsedMs < forMs; elapsedMs++) {
      await sim.advance(1);
      for (const [engine, last] of seen)
        assert.deepEqual(last, { leader: read(engine), state: engine.state, leading: engine.leader()?.id });
    }
    assert.deepEqual(disagreements, []);
  };
  const [first, second, third] = sim.engines;
  for (const engine of [first, second, third]) observe(engine);
  sim.isolate("n3");
  await check(3_000);
  assert.ok(first.isLeader() || second.isLeader());
  sim.isolate();
  await check(1_500);
  const closed = Promise.all([first.close(), second.close()]);
  await check(3_000);
  await sim.wait(closed);
  assert.deepEqual([first.leader(), third.leader(), third.state.kind], [undefined, undefined, "noQuorum"]);
});

test("every member and a remote client report who is alive and who leads, also without a quorum", async () => {
  await using cluster = await createTestCluster({ seed: 3 });
  await cluster.settle();
  await cluster.engine("n1").cluster.moveLeader(cluster.engine("n1").memberId);
  const clients = [cluster.engine("n1"), cluster.engine("n2"), await cluster.connect()];
  const latest: string[] = [];
  for (const [at, client] of clients.entries()) follow(client.watchMembers(), (members) => (latest[at] = summarize(members)));
  const expect = async (summary: string): Promise<void> => {
    await cluster.clock.advance(6_000);
    assert.deepEqual(latest, [summary, summary, summary]);
    for (const client of clients) assert.equal(summarize(await client.listMembers()), summary);
  };
  await expect("n1 leader, n2 alive, n3 alive");
  await cluster.crash("n3");
  await expect("n1 leader, n2 alive, n3 dead");
  await cluster.engine("n1").cluster.moveLeader(cluster.engine("n2").memberId);
  await expect("n1 alive, n2 leader, n3 dead");
  await cluster.restart("n3");
  await expect("n1 alive, n2 leader, n3 alive");
  cluster.partition(["n1"], ["n2"], ["n3"]);
  await cluster.clock.advance(15_000);
  assert.deepEqual(latest.slice(0, 2), ["n1 alive, n2 dead, n3 dead", "n1 dead, n2 alive, n3 dead"]);
});

test("neither an election nor a quick restart changes who is alive", async (context) => {
  const sim = await Replicas.open(context);
  const [observer, , leader] = sim.engines;
  const changes = [followLiveness(observer, "n2"), followLiveness(observer, "n3")];
  await sim.wait(leader.cluster.moveLeader(observer.memberId));
  for (const name of ["n2", "n3"]) {
    sim.kill(sim.node(name));
    await sim.advance(700);
    sim.start(sim.node(name));
    await sim.advance(30_000);
  }
  assert.deepEqual(changes, [[], []]);
});

test("a paused member stays dead through elections", async () => {
  await using cluster = await createTestCluster({ seed: 5, nodes: 5 });
  await cluster.settle();
  await cluster.clock.advance(1_000);
  const changes = followLiveness(cluster.engine("n1"), "n5");
  cluster.pause("n5");
  for (const name of ["n2", "n3", "n1", "n4"]) {
    await cluster.clock.advance(4_000);
    await cluster.engine("n1").cluster.moveLeader(cluster.engine(name).memberId);
  }
  assert.deepEqual(changes, [false]);
  cluster.resume("n5");
});

test("a member in a crash loop is reported as dead until it is stable", async (context) => {
  const sim = await Replicas.open(context);
  const changes = followLiveness(sim.engines[0], "n2");
  for (let crashes = 0; crashes < 20; crashes++) {
    sim.kill(sim.node("n2"));
    await sim.advance(3_000);
    sim.start(sim.node("n2"));
    await sim.advance(4_000);
  }
  assert.ok(changes.length <= 5, `20 crashes caused ${changes.length} changes`);
  assert.equal(changes.at(-1), false);
  await sim.advance(10_000);
  assert.equal(changes.at(-1), true);
});

test("no event has an empty list, or reports a joining member as dead to the others", async (context) => {
  const sim = new FaultyCluster({ seed: 1, nodes: 3, joiners: 1 });
  context.after(() => sim.nodes.forEach((node) => sim.kill(node)));
  const events: string[] = [];
  sim.onOpened = ({ name }, engine) => follow(engine.watchMembers(), (members) => events.push(`${name}: ${summarize(members)}`));
  for (const name of ["n1", "n2"]) sim.start(sim.node(name));
  await sim.scheduler.advance(5_000);
  sim.start(sim.node("n3"));
  await sim.scheduler.advance(5_000);
  assert.ok(events.some((event) => /^n1: .*n3 alive/.test(event)));
  assert.deepEqual(
    events.filter((event) => /: $|n3 dead/.test(event)),
    [],
  );
});

test("a member that restarts, joins or replaces a lost disk reports no running peer as dead, and no voter as a learner", async (context) => {
  for (let seed = 1; seed <= 5; seed++) {
    const sim = new FaultyCluster({ seed, nodes: 4, joiners: 1, engine: { ifWiped: "replace" } });
    context.after(() => sim.nodes.forEach((node) => sim.kill(node)));
    for (const name of ["n1", "n2", "n3"]) sim.start(sim.node(name));
    await sim.scheduler.advance(5_000);
    const views = new Set<string>();
    sim.onOpened = ({ name }, engine) =>
      follow(engine.watchMembers(), ({ members }) => {
        const peers = members.filter((member) => member.name === "n1" || member.name === "n2");
        views.add(`${name} sees ${peers.filter(({ role, isAlive }) => role === "voter" && isAlive === true).length}`);
      });
    for (const isWiped of [false, true]) {
      sim.kill(sim.node("n3"));
      if (isWiped) sim.wipe(sim.node("n3"));
      sim.start(sim.node("n3"));
      await sim.scheduler.advance(10_000);
    }
    sim.start(sim.node("n4"));
    await sim.scheduler.advance(5_000);
    assert.deepEqual([...views], ["n3 sees 2", "n4 sees 2"], `seed ${seed}`);
  }
});

test("a member that starts alone reports the others as dead after an election timeout", async () => {
  await using cluster = await createTestCluster({ seed: 3 });
  await cluster.settle();
  for (const name of ["n1", "n2", "n3"]) await cluster.crash(name);
  await cluster.restart("n1");
  const events: string[] = [];
  follow(cluster.engine("n1").watchMembers(), (members) => events.push(summarize(members)));
  await cluster.clock.advance(1_050);
  assert.deepEqual(events, ["n1 alive, n2 dead, n3 dead"]);
});
