/** Measures the figures of actions.ts on one member, and prints them as JSON. */
import { Agent, request } from "node:http";
import { setTimeout as sleep } from "node:timers/promises";
import { defineMachine, Engine } from "d-engine";
import { serve } from "d-engine/server";

const [dataDir, size] = process.argv.slice(2) as [string, string];
const timers = Number(size);
const CALLS = 200;
const BULK = 10_000;
const WATCHERS = 5_000;
const HTTP_CALLERS = 200;
const IDLE_SECONDS = 9;
const PATIENT = { timeoutMs: 600_000 };

const definition = defineMachine({
  name: "actions",
  initial: { rings: 0 },
  effects: { sent: 0 },
  commands: {
    arm(_state, { first, count, delayMs }: Record<"first" | "count" | "delayMs", number>, { setTimer, sentAt }) {
      for (let at = first; at < first + count; at++) setTimer(`t${at}`, { delayMs }, "ring");
      return sentAt.getTime() + delayMs;
    },
    ring: (state) => ++state.rings,
    send(_state, count: number, { emit }) {
      for (let at = 0; at < count; at++) emit("sent", at);
    },
  },
});

await using engine = await Engine.open({ dataDir, ...PATIENT });
const machine = await engine.machine(definition);
const remote = await engine.remoteMachine<typeof definition>("actions");
const lock = await engine.lock("lock");

/** A median, because V8 collects the whole heap once when a process becomes idle. */
function idleCpuMs(): Promise<number> {
  return medianOf(IDLE_SECONDS, () => cpuMs(() => sleep(1_000)));
}

async function cpuMs(work: () => Promise<unknown>): Promise<number> {
  const before = process.cpuUsage();
  await work();
  const { user, system } = process.cpuUsage(before);
  return (user + system) / 1_000;
}

async function timeMs(work: () => Promise<unknown>): Promise<number> {
  const startedAt = performance.now();
  await work();
  return performance.now() - startedAt;
}

async function medianOf(count: number, measure: () => Promise<number>): Promise<number> {
  const samples: number[] = [];
  while (samples.length < count) samples.push(await measure());
  return samples.toSorted((a, b) => a - b)[count >> 1]!;
}

/** Resolves with how long after their time the last of the timers was seen to have fired. */
async function ring(count: number, delayMs: number): Promise<number> {
  const expected = count + (await machine.query(({ rings }) => rings));
  const dueAtMs = await machine.execute("arm", { first: -count, count, delayMs });
  for await (const { value } of machine.watchQuery(({ rings }) => rings)) if (value === expected) break;
  return Date.now() - dueAtMs;
}

async function handleEffects(count: number): Promise<void> {
  const { promise, resolve } = Promise.withResolvers<void>();
  let left = count;
  await using _worker = machine.work("sent", { concurrency: 100 }, () => --left === 0 && resolve());
  await Promise.all([machine.execute("send", count), promise]);
}

/** The command changes the result of none of the watchers. */
async function watchedCommandCpuMs(): Promise<number> {
  const watches = Array.from({ length: WATCHERS }, (_, at) =>
    machine.watchQuery(({ rings }) => rings === -at - 1)[Symbol.asyncIterator](),
  );
  await Promise.all(watches.map((watch) => watch.next()));
  const ends = watches.map((watch) => watch.next());
  const ms = await medianOf(CALLS, () => cpuMs(() => machine.execute("ring")));
  await Promise.all([...watches.map((watch) => watch.return!()), ...ends]);
  return ms;
}

/** Includes the HTTP client, which runs in this process. */
async function httpCommandCpuMs(): Promise<number> {
  await using server = await serve(engine, { listen: "127.0.0.1:0" });
  const url = `http://${server.addresses[0]}/v1/machines/actions/commands/ring`;
  const agent = new Agent({ keepAlive: true });
  const post = (): Promise<void> =>
    new Promise((resolve, reject) => {
      const sent = request(url, { method: "POST", agent }, (response) => {
        if (response.statusCode !== 200) reject(new Error(`the server responded with ${response.statusCode}`));
        response.on("end", resolve).resume();
      });
      sent.on("error", reject).end();
    });
  const ms = await medianOf(21, () => cpuMs(() => Promise.all(Array.from({ length: HTTP_CALLERS }, post))));
  agent.destroy();
  return ms / HTTP_CALLERS;
}

const figures = {
  commandMs: await medianOf(CALLS, () => timeMs(() => machine.execute("ring"))),
  fencedMs: await medianOf(CALLS, () => timeMs(() => lock.execute(machine, "ring"))),
  remoteCommandMs: await medianOf(CALLS, () => timeMs(() => remote.execute("ring"))),
  remoteReadMs: await medianOf(CALLS, () => timeMs(() => remote.get(["rings"]))),
  httpCommandCpuMs: await httpCommandCpuMs(),
  watchedCommandCpuMs: await watchedCommandCpuMs(),
  timersPerSecond: (1_000 * BULK) / (await timeMs(() => ring(BULK, 0))),
  effectsPerSecond: (1_000 * BULK) / (await timeMs(() => handleEffects(BULK))),
  emptyIdleMs: await idleCpuMs(),
};
for (let first = 0; first < timers; first += BULK) await machine.execute("arm", { first, count: BULK, delayMs: 86_400_000 });
const lateMs = await medianOf(11, () => ring(1, 300));
console.log(JSON.stringify({ ...figures, lateMs, idleMs: await idleCpuMs() }));
