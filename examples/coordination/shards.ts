/**
 * A control plane that assigns six shards to workers. The leader reports which workers are registered, each worker renews a
 * lease that a timer expires, and an effect announces each expiry. With RELEASE=2, an operator can also drain a worker.
 */
import { setInterval } from "node:timers/promises";
import { defineMachine, Engine, type MachineContext } from "d-engine";

const LEASE_MS = 5_000;

type State = { shards: { owner: string; token: number }[]; registered: string[]; leased: Set<string>; drained?: Set<string> };

/** Gives every eligible worker its share, and moves as few shards as it can. Each move has a new fencing token. */
function assign({ shards, registered, leased, drained }: State, { nextToken }: MachineContext): void {
  const workers = registered.filter((worker) => leased.has(worker) && !drained?.has(worker));
  const loadOf = (worker: string): number => shards.filter(({ owner }) => owner === worker).length;
  for (const shard of shards) {
    const [idlest = ""] = workers.toSorted((a, b) => loadOf(a) - loadOf(b));
    const mayStay = workers.includes(shard.owner) && loadOf(shard.owner) <= loadOf(idlest) + 1;
    if (!mayStay && shard.owner !== idlest) Object.assign(shard, { owner: idlest, token: nextToken() });
  }
}

const v1 = defineMachine({
  name: "shards",
  initial: { shards: Array.from({ length: 6 }, () => ({ owner: "", token: 0 })), registered: [], leased: new Set() } as State,
  effects: { expired: { worker: "" } },
  commands: {
    setRegistered(state, workers: string[], context) {
      state.registered = workers;
      assign(state, context);
    },
    renew(state, worker: string, context) {
      context.setTimer(`lease/${worker}`, { delayMs: LEASE_MS }, "expire", worker);
      state.leased.add(worker);
      assign(state, context);
    },
    expire(state, worker: string, context) {
      state.leased.delete(worker);
      context.emit("expired", { worker });
      assign(state, context);
    },
  },
});

const v2 = defineMachine({
  name: "shards",
  version: 2,
  previous: v1,
  migrate: (state) => ({ ...state, drained: new Set<string>() }),
  initial: { ...v1.initial, drained: new Set() } as State,
  effects: { expired: { worker: "" } },
  commands: {
    ...v1.commands,
    drain(state, worker: string, context) {
      state.drained?.add(worker);
      assign(state, context);
    },
  },
});

const engine = await Engine.open({ handleSignals: true });
const machine = await engine.machine(process.env["RELEASE"] === "2" ? v2 : v1, { upgrade: "manual" });

// The control plane. A leader that has been deposed cannot overwrite its successor's report.
engine.whileLeader("tasks/assign", async ({ signal, execute }) => {
  console.log(`${engine.name} leads`);
  await using workers = await engine.view({ prefix: "workers/" }, { signal });
  const report = (): Promise<void> =>
    execute(
      machine,
      "setRegistered",
      Array.from(workers, (kv) => kv.text()),
    );
  const changes = workers.watchChanges({ signal });
  await report();
  for await (const _change of changes) await report();
});
machine.work("expired", ({ worker }, { effectId }) => console.log(`the lease of ${worker} has expired (effect ${effectId})`));

// A worker. It passes a shard's token with its writes, because it may learn of a move late.
await engine.register(`workers/${engine.name}`, engine.name);
engine.singleton(`tasks/renew/${engine.name}`, { rebalance: false }, async ({ signal, execute }) => {
  await execute(machine, "renew", engine.name);
  for await (const _ of setInterval(LEASE_MS / 5, undefined, { signal })) await execute(machine, "renew", engine.name);
});
const ownShards = machine.watchQuery(({ shards }) =>
  shards.flatMap(({ owner, token }, shard) => (owner === engine.name ? [`${shard} (token ${token})`] : [])),
);
for await (const { value } of ownShards) console.log(`${engine.name} owns ${value.length} shards: ${value.join(", ")}`);
