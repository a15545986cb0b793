/**
 * `npm run demo` starts three nodes as local processes and removes their data directory on exit.
 * It exits with status 0 if no write was lost. Its behavior depends on standard input:
 *
 *   * A terminal: runs the tour, then prompts for commands.
 *   * A pipe or a file: executes the commands that it reads, or runs the tour if none arrives
 *     within two seconds.
 *   * Anything else, for example /dev/null: runs the tour.
 */
import { fstatSync } from "node:fs";
import { createInterface } from "node:readline";
import { DemoCluster, findAddresses } from "./cluster.ts";
import { Commands, help } from "./commands.ts";
import { tour } from "./tour.ts";

const FIRST_COMMAND_TIMEOUT_MS = 2000;
/** Maximum number of queued commands. Input is paused at this limit. */
const COMMANDS_MAX = 1000;

const print = (line: string): void => {
  process.stdout.write(`${line}\n`);
};

type Input = "terminal" | "commands" | "none";

function inputKind(): Input {
  if (process.stdin.isTTY) return "terminal";
  try {
    const stat = fstatSync(0);
    return stat.isFIFO() || stat.isSocket() || (stat.isFile() && stat.size > 0) ? "commands" : "none";
  } catch {
    return "none";
  }
}

/** Reads standard input line by line. */
class LineReader {
  readonly #reader = createInterface({
    input: process.stdin,
    output: process.stdin.isTTY ? process.stdout : undefined,
    terminal: process.stdin.isTTY,
  });
  readonly #lines: string[] = [];
  #ended = false;
  #wake: (() => void) | undefined;

  constructor() {
    this.#reader.on("line", (line) => {
      this.#lines.push(line);
      if (this.#lines.length >= COMMANDS_MAX) this.#reader.pause();
      this.#wake?.();
    });
    // On a terminal, readline intercepts Ctrl-C, so the process receives no signal.
    this.#reader.on("SIGINT", () => process.kill(process.pid, "SIGINT"));
    this.#reader.on("close", () => {
      this.#ended = true;
      this.#wake?.();
    });
  }

  /** Returns the next line, or undefined at the end of input or on timeout. */
  async next(timeoutMs?: number): Promise<string | undefined> {
    if (this.#lines.length === 0 && !this.#ended) {
      let timer: NodeJS.Timeout | undefined;
      await new Promise<void>((resolve) => {
        this.#wake = resolve;
        if (timeoutMs !== undefined) timer = setTimeout(resolve, timeoutMs);
      });
      clearTimeout(timer);
    }
    const line = this.#lines.shift();
    if (this.#lines.length < COMMANDS_MAX / 2 && !this.#ended) this.#reader.resume();
    return line;
  }

  prompt(): void {
    if (process.stdin.isTTY) process.stdout.write("> ");
  }

  close(): void {
    this.#reader.close();
    process.stdin.destroy();
  }
}

async function runCommands(cluster: DemoCluster, lines: LineReader, firstLine: string | undefined): Promise<void> {
  const commands = new Commands(cluster, print);
  let line = firstLine;
  for (;;) {
    if (line === undefined) {
      lines.prompt();
      line = await lines.next();
    }
    if (line === undefined || !(await commands.run(line.trim()))) return;
    line = undefined;
  }
}

async function main(): Promise<number> {
  const input = inputKind();
  print("d-engine: three nodes on this machine, each in its own process.");
  const cluster = new DemoCluster(await findAddresses(["n1", "n2", "n3"]), (name, text) => print(`  watch on ${name}: ${text}`));
  let interrupted = false;
  const interrupt = (): void => {
    interrupted = true;
    void cluster.close().finally(() => process.exit(130));
  };
  process.once("SIGINT", interrupt).once("SIGTERM", interrupt);
  const lines = input === "none" ? undefined : new LineReader();
  try {
    await cluster.start();
    const members = await cluster.nodes[0]?.request({ kind: "members" });
    for (const { name, address } of members ?? [])
      print(`  ${name}  pid ${cluster.nodes.find((node) => node.name === name)?.pid}, listening on ${address}`);
    const first = input === "commands" ? await lines?.next(FIRST_COMMAND_TIMEOUT_MS) : undefined;
    let complete = true;
    if (first === undefined) complete = await tour(cluster, print);
    if (lines !== undefined && (first !== undefined || input === "terminal")) {
      if (input === "terminal") {
        print("");
        print("The cluster is still running. Try these commands:");
        for (const line of help) print(`  ${line}`);
      } else {
        const leader = await cluster.leader();
        print(`${leader.name} is the leader in term ${(await leader.request({ kind: "leader" })).term}.`);
      }
      await runCommands(cluster, lines, first);
    }
    return complete ? 0 : 1;
  } catch (error) {
    // In-flight requests fail when the nodes are closed.
    if (!interrupted) throw error;
    return 130;
  } finally {
    lines?.close();
    await cluster.close();
    print("Stopped all three nodes and removed their data.");
  }
}

process.exitCode = await main();
