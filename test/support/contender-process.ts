/** The program behind contenders.ts. Its arguments are its options as JSON, the journal's path, and its name. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { isMainThread, parentPort, Worker } from "node:worker_threads";
import { Engine, type Client } from "d-engine";
import { connect } from "d-engine/client";
import { recordEvent, type ContenderCommand, type ContenderOptions, type Ending, type Work } from "./contenders.ts";
import { serveCommands, type CommonCommand } from "./process-cluster.ts";

const [json, journal, name] = process.argv.slice(2) as [string, string, string];
const options = JSON.parse(json) as ContenderOptions;
const record = (event: string): void => recordEvent(journal, name, event);
const FOREVER = { timeoutMs: Number.POSITIVE_INFINITY };
let client: Client;

async function open(): Promise<void> {
  client = await (options.connect === undefined ? Engine.open(options.engine!) : connect(options.connect));
  record("open");
}

function compete(work: Work, abortMs: number): unknown {
  const hold = ({ signal }: { readonly signal: AbortSignal }): Promise<unknown> => {
    signal.addEventListener("abort", () => {
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, abortMs);
      record(`${work} aborted`);
    });
    record(work);
    return once(signal, "abort");
  };
  const onError = (error: unknown): void => record(`${work} reported ${String(error)}`);
  switch (work) {
    case "lock":
      return client.withLock("lock", FOREVER, hold).catch(() => {});
    case "leadership":
      return client.election("election").campaign().then(hold);
    case "singleton":
      return client.singleton("singleton", { onError }, hold);
    case "schedule":
      return client.schedule("schedule", "* * * * * *", { onError }, hold);
    case "item":
      return client.distribute("items", ["item"], { rebalanceDelayMs: 0, onError }, (_, context) => hold(context));
    case "job":
      return client.queue("jobs").work({ onError }, (_, context) => hold(context));
  }
}

function end(ending: Ending, whileLocking = false): void {
  record("ending");
  if (whileLocking) client.withLock("late", () => record("late lock")).catch(() => record("late lock failed"));
  if (ending === "an uncaught exception") throw new Error("a bug");
  if (ending === "an unhandled rejection") return void Promise.reject(new Error("a bug"));
  try {
    process.exit(3);
  } catch {
    record("survived");
  }
}

async function handle(command: ContenderCommand | CommonCommand): Promise<unknown> {
  const engine = client as Engine;
  switch (command.kind) {
    case "compete":
      return command.work.forEach((work) => compete(work, command.abortMs ?? 0));
    case "addJob":
      return void (await client.queue("jobs").add(""));
    case "lease":
      return (await client.lease({ ttlMs: 60_000 })).id;
    case "failExit":
      return void process.once("exit", () => {
        throw new Error("a later listener has failed");
      });
    case "end":
      // An exit aborts the signals only for the sake of child processes.
      spawn(process.execPath, ["-e", "process.stdin.resume()"]);
      return void setTimeout(end, 0, command.ending, command.whileLocking);
    case "serve":
      return (await (await import("d-engine/server")).serve(engine, { listen: "127.0.0.1:0" })).addresses;
    case "isVoter":
      return (await engine.listMembers()).members.some(({ id, role }) => id === engine.memberId && role === "voter");
    case "leader":
      await engine.waitReady({ timeoutMs: 20_000 });
      return { isLeader: engine.isLeader() };
    case "close":
      return await client.close();
  }
}

if (!isMainThread) {
  await open();
  parentPort!.on("message", (command: ContenderCommand) => void handle(command).then(() => parentPort!.postMessage("", [])));
  parentPort!.postMessage("", []);
} else if (options.inWorker === true) {
  const worker = new Worker(new URL(import.meta.url), { argv: process.argv.slice(2) }).on("error", () => {});
  const ask = (command: unknown): Promise<unknown> => (worker.postMessage(command, []), once(worker, "message"));
  await serveCommands(() => once(worker, "message"), ask);
} else await serveCommands(open, handle);
