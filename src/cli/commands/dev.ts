/** `dev` runs a throwaway local cluster for experimenting. */
import { once } from "node:events";
import { mkdtempSync } from "node:fs";
import os from "node:os";
import path from "node:path";
import { createInterface } from "node:readline";
import { parseInteger, defineCommand, type CliCommand, type ProcessIo } from "../command.ts";
import { seedDemo, startDemoReplica } from "../demo-activity.ts";
import { EXIT, ExitError, toExitError, usageError, type ExitCode } from "../exit.ts";
import { freePorts, isPortFree } from "../../host/network/node-free-ports.ts";
import { Engine, type EngineOptions } from "../../index.ts";
import type { Server } from "../../server/index.ts";
import { rmSync } from "../../host/files/node-files.ts";
import { promptCommands } from "./index.ts";
import { joinLines } from "../output.ts";
import { DEV_NODES_DEFAULT } from "../limits.ts";
import { CLIENT_PORT_DEFAULT } from "../../options/limits.ts";

/** Maximum number of members of a `dev` cluster, which all run in one process. */
const DEV_NODES_MAX = 7;
/** The slow-request threshold of `dev --demo`. It is low enough for a healthy cluster to log a few. */
const DEMO_SLOW_REQUEST_MS = 50;
const PORT_MAX = 65_535;

/** A member, which the prompt can stop and start again. */
interface DevNode {
  readonly name: string;
  readonly client: string;
  readonly options: EngineOptions;
  readonly isDemo: boolean;
  running?: { readonly engine: Engine; readonly server: Server; readonly demo: AbortController } | undefined;
}

type RunProgram = (args: readonly string[], io: ProcessIo) => Promise<ExitCode>;

/** `runProgram` is passed in because the program includes this command. */
export const createDevCommand = (runProgram: RunProgram): CliCommand =>
  defineCommand("dev")
    .description("Run a cluster in this process, with an interactive prompt. Its data is deleted on exit.")
    .notes(
      "Each member uses two consecutive ports on 127.0.0.1, for clients and peers: 2379 and 2380 for n1, 2381 and 2382 for n2.",
      "The prompt accepts d-engine commands, plus nodes, stop NAME, start NAME and exit. Ctrl-D also exits.",
      "With --demo, the end of piped input does not stop the cluster.",
    )
    .option("--nodes <n>", `Number of members. Default: ${DEV_NODES_DEFAULT}`, parseInteger)
    .option("--demo", "Fill the dashboard with sample keys, locks, schedules and queues, and keep them busy")
    .option(
      "--port <n>",
      `First port to listen on, or 0 for random ports. Default: ${CLIENT_PORT_DEFAULT}, or random ports if one is in use`,
      parseInteger,
    )
    .runs(async (line, io) => {
      const count = line.number("nodes") ?? DEV_NODES_DEFAULT;
      if (count < 1 || count > DEV_NODES_MAX) throw usageError(`--nodes must be between 1 and ${DEV_NODES_MAX}`);
      const isDemo = line.flag("demo");
      const ports = await choosePorts(line.number("port"), 2 * count, io);
      const directory = mkdtempSync(path.join(os.tmpdir(), "d-engine-dev-"));
      const names = Array.from({ length: count }, (_, i) => `n${i + 1}`);
      const bootstrap = Object.fromEntries(names.map((name, i) => [name, `127.0.0.1:${ports[2 * i + 1]}`]));
      const nodes = names.map((name, i): DevNode => {
        const clustering = count === 1 ? {} : { bootstrap, peer: { listen: bootstrap[name]! } };
        const slowRequestMs = isDemo ? DEMO_SLOW_REQUEST_MS : undefined;
        const options = { env: false, dataDir: path.join(directory, name), name, slowRequestMs, ...clustering } as const;
        return { name, client: `127.0.0.1:${ports[2 * i]}`, options, isDemo };
      });
      try {
        // Wait for all members even if one fails, so that cleanup does not race with those still
        // starting.
        const started = await Promise.allSettled(nodes.map(startNode));
        for (const result of started) if (result.status === "rejected") throw result.reason;
        await nodes[0]?.running?.engine.waitReady({ signal: io.signal });
        if (isDemo) await seedDemo(nodes[0]!.running!.engine);
        io.printStderr(
          `${count === 1 ? "one node" : `${count} nodes`}: ${nodes.map(({ name, client }) => `${name} at ${client}`).join(", ")}`,
        );
        io.printStderr(`in another terminal: export D_ENGINE_ENDPOINTS=${nodes.map(({ client }) => client).join(",")}`);
        io.printStderr(`dashboard: http://${nodes[0]!.client}/`);
        io.printStderr('try: put greeting hello; get greeting; status; stop n1; nodes; exit ("help" lists all)');
        const hasExited = await runPrompt(nodes, runProgram, io);
        if (isDemo && !hasExited && !io.signal.aborted) await once(io.signal, "abort");
        return EXIT.ok;
      } catch (error) {
        if (io.signal.aborted) return EXIT.ok;
        throw error;
      } finally {
        await Promise.all(nodes.map(stopNode));
        rmSync(directory, { recursive: true, force: true });
      }
    });

/** Returns `count` free ports: consecutive from `first`, or else from the default port if possible. */
async function choosePorts(first: number | undefined, count: number, io: ProcessIo): Promise<readonly number[]> {
  if (first === 0) return freePorts(count);
  const maxFirst = PORT_MAX - count + 1;
  if (first !== undefined && (first < 0 || first > maxFirst)) throw usageError(`--port must be between 0 and ${maxFirst}`);
  const ports = Array.from({ length: count }, (_, i) => (first ?? CLIENT_PORT_DEFAULT) + i);
  const busy = ports[(await Promise.all(ports.map(isPortFree))).indexOf(false)];
  if (busy === undefined) return ports;
  if (first !== undefined)
    throw new ExitError(
      EXIT.rejected,
      `cannot listen on 127.0.0.1:${busy}: the cluster needs ${count} consecutive free ports; ` +
        "choose another --port, or --port 0 for random ones",
    );
  io.printStderr(`port ${busy} is in use; listening on random ports instead`);
  return freePorts(count);
}

async function startNode(node: DevNode): Promise<void> {
  // Loaded lazily, so that other commands start faster.
  const [{ Engine }, { serve }] = await Promise.all([import("../../index.ts"), import("../../server/index.ts")]);
  const engine = await Engine.open(node.options);
  try {
    const server = await serve(engine, { listen: node.client, serverThreads: 1 });
    node.running = { engine, server, demo: new AbortController() };
    if (node.isDemo) startDemoReplica(engine, node.running.demo.signal);
  } catch (error) {
    await engine.close();
    throw error;
  }
}

async function stopNode(node: DevNode): Promise<void> {
  const { running } = node;
  node.running = undefined;
  running?.demo.abort();
  await running?.server.close({ graceMs: 0 });
  await running?.engine.close();
}

/** Resolves with whether the user chose to exit, as opposed to piped input having ended. */
async function runPrompt(nodes: readonly DevNode[], runProgram: RunProgram, io: ProcessIo): Promise<boolean> {
  const isTerminal = io.isTerminal.stdin && io.isTerminal.stdout;
  const lines = createInterface({
    input: io.stdin,
    output: isTerminal ? process.stdout : undefined,
    prompt: "d-engine> ",
    terminal: isTerminal,
  });
  const closePrompt = (): void => lines.close();
  io.signal.addEventListener("abort", closePrompt, { once: true });
  // On a terminal, Ctrl-C interrupts the running command, or exits the prompt if there is none.
  let running: AbortController | undefined;
  lines.on("SIGINT", () => (running === undefined ? lines.close() : running.abort()));
  // Ctrl-D also interrupts the running command. The end of piped input does not, because its lines have yet to run.
  const inputClosed = new AbortController();
  if (isTerminal) lines.on("close", () => inputClosed.abort());
  if (isTerminal) lines.prompt();
  let hasExited = false;
  for await (const input of lines) {
    const words = [...input.matchAll(/"([^"]*)"|'([^']*)'|(\S+)/g)].map(
      ([, double, single, plain]) => double ?? single ?? plain ?? "",
    );
    hasExited = words[0] === "exit" || words[0] === "quit";
    if (hasExited || inputClosed.signal.aborted) break;
    running = new AbortController();
    const signal = AbortSignal.any([io.signal, running.signal, inputClosed.signal]);
    await runLine(words, nodes, runProgram, { ...io, signal }).catch((error: unknown) =>
      io.printStderr(toExitError(error, true).message),
    );
    running = undefined;
    if (isTerminal && !inputClosed.signal.aborted) lines.prompt();
  }
  // The shell's prompt starts on a line of its own.
  if (inputClosed.signal.aborted) await io.print("\n");
  io.signal.removeEventListener("abort", closePrompt);
  lines.close();
  return hasExited || io.isTerminal.stdin;
}

async function runLine(
  words: readonly string[],
  nodes: readonly DevNode[],
  runProgram: RunProgram,
  io: ProcessIo,
): Promise<void> {
  const [first, second] = words;
  if (first === undefined) return;
  if (first === "nodes") {
    const stateOf = (engine?: Engine): string => (engine?.isLeader() === true ? "leader" : (engine?.state.kind ?? "stopped"));
    return io.print(joinLines(nodes.map(({ name, client, running }) => `${name}  ${client}  ${stateOf(running?.engine)}`)));
  }
  if (first === "stop" || first === "start") {
    const node = nodes.find(({ name }) => name === second);
    if (node === undefined) throw usageError(`${first} requires a node name: one of ${nodes.map(({ name }) => name).join(", ")}`);
    if ((first === "start") === (node.running !== undefined))
      throw usageError(`${node.name} is already ${first === "start" ? "running" : "stopped"}`);
    await (first === "start" ? startNode(node) : stopNode(node));
    return io.printStderr(`${node.name} ${first === "start" ? "started" : "stopped"}; "nodes" shows the leader`);
  }
  if (first === "help")
    return io.print(`${promptCommands.map((command) => `${command.path}\n`).join("")}nodes\nstop NAME\nstart NAME\nexit\n`);
  if (!promptCommands.some((command) => [command.path.split(" ")[0], ...command.aliases()].includes(first)))
    throw usageError(`unknown command ${JSON.stringify(first)}; type help for a list`);
  const endpoints = nodes.filter(({ running }) => running !== undefined).map(({ client }) => client);
  await runProgram(words, {
    ...io,
    environment: { ...io.environment, D_ENGINE_ENDPOINTS: endpoints.join(",") },
    get stdin(): never {
      throw usageError(
        "standard input is in use by the prompt: " +
          "pass values and passwords as arguments, or use another terminal with --endpoints",
      );
    },
  });
}
