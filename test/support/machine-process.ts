/** A member with a state machine in a process of its own, for machines.integration.test.ts. */
import { defineMachine, Engine, type Machine, type OpenOptions } from "d-engine";
import { serveCommands, type CommonCommand } from "./process-cluster.ts";

export type MachineRequest =
  | CommonCommand
  /** Resolves with the longest time that one of the commands took. */
  | { readonly kind: "count"; readonly commands: number; readonly spinMs?: number; readonly concurrency?: number }
  | { readonly kind: "slowDown"; readonly encodeMs: number }
  | { readonly kind: "read" };

function spin(ms: number): void {
  if (ms > 0) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
}

let applied = 0;
let encodeMs = 0;

const counter = defineMachine({
  name: "counter",
  initial: { count: 0 },
  codec: {
    encode: (state) => (spin(encodeMs), Buffer.from(JSON.stringify(state))),
    decode: (bytes) => JSON.parse(Buffer.from(bytes).toString()) as { count: number },
  },
  commands: { count: (state, spinMs: number) => (spin(spinMs), applied++, ++state.count) },
});

let opening: Promise<Machine<typeof counter>> | undefined;

async function execute(request: MachineRequest): Promise<unknown> {
  if (request.kind === "leader") return { term: (await engine.waitReady()).term, isLeader: engine.isLeader() };
  if (request.kind === "close") return await engine.close();
  const machine = await (opening ??= engine.machine(counter));
  if (request.kind === "slowDown") return void ({ encodeMs } = request);
  if (request.kind !== "count") return { applied, count: await machine.query(({ count }) => count) };
  const { commands, spinMs = 0, concurrency = 1 } = request;
  let longestMs = 0;
  const runCaller = async (): Promise<void> => {
    for (let sent = 0; sent < commands / concurrency; sent++) {
      const startedAt = performance.now();
      await machine.execute("count", spinMs, { timeoutMs: 60_000 });
      longestMs = Math.max(longestMs, performance.now() - startedAt);
    }
  };
  await Promise.all(Array.from({ length: concurrency }, runCaller));
  return longestMs;
}

const engine: Engine = await serveCommands(() => Engine.open(JSON.parse(process.argv[2]!) as OpenOptions), execute);
