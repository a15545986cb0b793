/**
 * Runs nodes in separate processes. The benchmark and the tests use it to start, query
 * and kill them.
 *
 * A program opens its node with serveCommands(), and its parent process sees it as a NodeProcess. A
 * ProcessCluster is a set of these that form a cluster.
 */
import { fork, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import type { EngineOptions } from "d-engine";
import { EngineError } from "../../src/errors.ts";
import { freeAddresses } from "../../src/host/test/free-addresses.ts";

/**
 * Commands that every program supports in addition to its own. "leader" replies with a Leadership
 * once the node knows a leader, and "close" replies once the node is closed.
 */
export type CommonCommand = { readonly kind: "leader" } | { readonly kind: "close" };

export interface Leadership {
  readonly isLeader: boolean;
  readonly term: number;
}

interface Failure {
  readonly code: string;
  readonly mayHaveApplied: boolean;
  readonly message: string;
}

/**
 * An error reported by the node's process. The code is GONE if the process is not running or exited
 * before replying.
 */
export class NodeCommandError extends Error {
  readonly code: string;
  readonly mayHaveApplied: boolean;

  constructor({ code, mayHaveApplied, message }: Failure) {
    super(`${code}: ${message}`);
    this.code = code;
    this.mayHaveApplied = mayHaveApplied;
  }
}

interface Reply {
  /** ID of the command that this replies to. Absent for unsolicited notifications. */
  readonly id?: number;
  readonly result?: unknown;
  readonly failure?: Failure;
  readonly isOpen?: boolean;
  readonly told?: unknown;
}

/** Send errors are ignored, because they mean that the receiver is gone. */
function send(reply: Reply): void {
  process.send?.(reply, undefined, undefined, () => {});
}

/** Sends a notification to the parent process, which receives it in `onNotification`. */
export function tell(notification: unknown): void {
  send({ told: notification });
}

/**
 * Opens a node and serves commands from the parent process, exiting when the parent does. Call once
 * per program.
 */
export async function serveCommands<Node, Command>(
  open: () => Promise<Node>,
  handle: (command: Command | CommonCommand) => Promise<unknown>,
): Promise<Node> {
  process.on("disconnect", () => process.exit(0));
  // Ctrl-C signals the whole process group. Leave the handling to the parent.
  process.on("SIGINT", () => {});
  const node = await open();
  process.on("message", (message) => {
    const { id, command } = message as { readonly id: number; readonly command: Command };
    handle(command).then(
      (result) => send({ id, result }),
      (error: unknown) => {
        const {
          code,
          mayHaveApplied,
          message: text,
        } = EngineError.is(error)
          ? error
          : { code: "INTERNAL", mayHaveApplied: true, message: String(error instanceof Error ? error.stack : error) };
        send({ id, failure: { code, mayHaveApplied, message: text } });
      },
    );
  });
  send({ isOpen: true });
  return node;
}

export interface ProcessOptions {
  /** The compiled program, which calls serveCommands(). */
  readonly program: URL;
  readonly env?: Readonly<Record<string, string>>;
  readonly execArgv?: readonly string[];
  /** A wrapper command that does some setup and then execs Node.js, such as `nsenter ...`. */
  readonly launcher?: readonly string[];
  readonly onNotification?: (node: string, notification: unknown) => void;
}

/** The parent's handle on one node's process. */
export class NodeProcess<Command> {
  readonly name: string;
  /** The status or signal with which the process last exited, and its stderr. */
  exitReason = "";
  readonly #options: ProcessOptions & { readonly args: readonly string[] };
  readonly #pending = new Map<number, { readonly resolve: (result: unknown) => void; readonly reject: (error: Error) => void }>();
  #child: ChildProcess | undefined;
  #lastId = 0;

  constructor(name: string, options: ProcessOptions & { readonly args: readonly string[] }) {
    this.name = name;
    this.#options = options;
  }

  /** Returns a second, unstarted process with the same options. */
  twin(): NodeProcess<Command> {
    return new NodeProcess(this.name, this.#options);
  }

  get isRunning(): boolean {
    return this.#child !== undefined;
  }

  get pid(): number {
    return this.#child?.pid ?? 0;
  }

  /**
   * Resolves when the node is open. Rejects with the process's stderr if it exits first. `variables`
   * are added for this start only.
   */
  async start(variables: ProcessOptions["env"] = {}): Promise<void> {
    const { program, args, env, execArgv = [], launcher = [], onNotification } = this.#options;
    const [execPath, ...launcherArgs] = [...launcher, process.execPath];
    const child = fork(fileURLToPath(program), args, {
      serialization: "advanced",
      stdio: ["ignore", "inherit", "pipe", "ipc"],
      env: { ...process.env, ...env, ...variables },
      execPath,
      execArgv: [...launcherArgs, ...execArgv],
    });
    this.#child = child;
    let stderr = "";
    child.stderr?.on("data", (bytes: Buffer) => {
      if (stderr.length < 10_000) stderr += String(bytes);
    });
    await new Promise<void>((resolve, reject) => {
      child.on("message", (message) => {
        const { id, result, failure, isOpen, told } = message as Reply;
        if (isOpen === true) resolve();
        else if (id === undefined) onNotification?.(this.name, told);
        else {
          const pending = this.#pending.get(id);
          this.#pending.delete(id);
          if (failure === undefined) pending?.resolve(result);
          else pending?.reject(new NodeCommandError(failure));
        }
      });
      child.on("close", (code, signal) => {
        if (this.#child === child) this.#child = undefined;
        this.exitReason = `${this.name} exited (${code ?? signal}) ${stderr}`;
        const reason = goneError(this.exitReason);
        for (const pending of this.#pending.values()) pending.reject(reason);
        this.#pending.clear();
        reject(reason);
      });
    });
  }

  async request<T>(command: Command | CommonCommand): Promise<T> {
    const child = this.#child;
    if (child === undefined)
      throw new NodeCommandError({ code: "GONE", mayHaveApplied: false, message: `${this.name} is not running` });
    const id = (this.#lastId += 1);
    return new Promise<T>((resolve, reject) => {
      this.#pending.set(id, { resolve: resolve as (result: unknown) => void, reject });
      child.send({ id, command }, (error) => {
        if (error !== null) reject(goneError(String(error)));
      });
    });
  }

  signal(signal: "SIGSTOP" | "SIGCONT"): void {
    this.#child?.kill(signal);
  }

  /** Kills the process with SIGKILL. Resolves when it has exited. */
  async kill(): Promise<void> {
    const child = this.#child;
    if (child === undefined) return;
    const exited = once(child, "close");
    child.kill("SIGKILL");
    await exited;
  }

  /** Closes the node, then kills the process. Rejects if closing fails. */
  async close(): Promise<void> {
    await this.request({ kind: "close" });
    await this.kill();
  }
}

function goneError(message: string): NodeCommandError {
  return new NodeCommandError({ code: "GONE", mayHaveApplied: true, message });
}

export interface ClusterOptions extends ProcessOptions {
  readonly nodes: 1 | 2 | 3;
  /** If true, n1 bootstraps the cluster alone and the others join it. Defaults to false. */
  readonly isGrowing?: boolean;
  /** For benchmarks, whose other products do not encrypt their connections either. */
  readonly isPlaintext?: true;
  /** Additional options for every engine. The program receives all options as JSON in its first argument. */
  readonly engine?: Omit<EngineOptions, "dataDir" | "name" | "peer" | "bootstrap">;
  /** Path prefix for the cluster's directory. */
  readonly directoryPrefix?: string;
}

/** The nodes of a cluster, named n1, n2 and n3. */
export class ProcessCluster<Command> {
  readonly directory: string;
  readonly nodes: readonly NodeProcess<Command>[];

  private constructor(directory: string, nodes: readonly NodeProcess<Command>[]) {
    this.directory = directory;
    this.nodes = nodes;
  }

  /** Creates the directory without starting any node. */
  static async create<Command>(cluster: ClusterOptions): Promise<ProcessCluster<Command>> {
    const { nodes: count, isGrowing = false, isPlaintext, engine, directoryPrefix, ...options } = cluster;
    const names = Array.from({ length: count }, (_, i) => `n${i + 1}`);
    const addresses = await freeAddresses(names);
    const bootstrapOptions = isGrowing ? { bootstrap: { n1: addresses["n1"] ?? "" } } : { bootstrap: addresses };
    const directory = mkdtempSync(directoryPrefix ?? path.join(tmpdir(), "d-engine-test-"));
    const nodes = names.map((name) => {
      const origin = isGrowing && name !== "n1" ? { join: [addresses["n1"] ?? ""] } : bootstrapOptions;
      const peer = count === 1 ? {} : { peer: { listen: addresses[name] ?? "", insecure: isPlaintext }, ...origin };
      const engineOptions: EngineOptions = { ...engine, dataDir: path.join(directory, name), name, ...peer };
      return new NodeProcess<Command>(name, { ...options, args: [JSON.stringify(engineOptions)] });
    });
    return new ProcessCluster(directory, nodes);
  }

  /** Resolves when all nodes are open and know their leader. */
  async start(): Promise<void> {
    await Promise.all(this.nodes.map((node) => node.start()));
    await Promise.all(this.nodes.map((node) => node.request({ kind: "leader" })));
  }

  get running(): readonly NodeProcess<Command>[] {
    return this.nodes.filter((node) => node.isRunning);
  }

  /**
   * Waits for a leader among the given nodes, by default all running ones. Pass the nodes
   * explicitly if some are paused.
   */
  leader(candidates: readonly NodeProcess<Command>[] = this.running): Promise<NodeProcess<Command>> {
    return leaderOf(candidates);
  }

  async followers(): Promise<readonly NodeProcess<Command>[]> {
    const leader = await this.leader();
    return this.nodes.filter((node) => node !== leader);
  }

  /** Kills any remaining processes and removes the directory. Idempotent. */
  async close(): Promise<void> {
    await Promise.all(this.nodes.map((node) => node.kill()));
    rmSync(this.directory, { recursive: true, force: true });
  }
}

/** Returns the first of these nodes that reports itself as leader. */
export async function leaderOf<Command>(nodes: readonly NodeProcess<Command>[]): Promise<NodeProcess<Command>> {
  for (;;) {
    for (const node of nodes) if ((await node.request<Leadership>({ kind: "leader" })).isLeader) return node;
    // The nodes have not yet noticed that their leader is gone.
    await sleep(10);
  }
}
