/**
 * This file runs nodes in processes of their own. The demonstration, the benchmark and the tests
 * use it to start, ask and kill them. The package's own programs import it as `#process-cluster`.
 *
 * A program opens its node with serveOrders(). The process that has started the program sees it as
 * a NodeProcess. Several that form a cluster are a ProcessCluster.
 */
import { fork, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import type { EngineOptions } from "d-engine";
import { EngineError } from "../errors.ts";
import { freeAddresses } from "../host/node-free-ports.ts";

/**
 * Every program answers these two orders, besides its own. The answer to "leader" is a Leadership,
 * once the node knows a leader. "close" is answered when the node is closed.
 */
export type CommonOrder = { readonly kind: "leader" } | { readonly kind: "close" };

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
 * The error of a call, as the node's process has reported it. The code is GONE if the process does
 * not run, or ended before it answered.
 */
export class OrderFailure extends Error {
  readonly code: string;
  readonly mayHaveApplied: boolean;

  constructor({ code, mayHaveApplied, message }: Failure) {
    super(`${code}: ${message}`);
    this.code = code;
    this.mayHaveApplied = mayHaveApplied;
  }
}

interface Reply {
  /**
   * The id of the order to which this is the answer. It is absent if the process sends a message
   * that nobody has asked for.
   */
  readonly id?: number;
  readonly result?: unknown;
  readonly failure?: Failure;
  readonly isOpen?: boolean;
  readonly told?: unknown;
}

/** A message that cannot be sent any more has no reader, so the error is ignored. */
function send(reply: Reply): void {
  process.send?.(reply, undefined, undefined, () => {});
}

/**
 * Sends a message to the main process that it has not asked for. The main process gets it in
 * `onTold`.
 */
export function tell(what: unknown): void {
  send({ told: what });
}

/**
 * Opens a node, and answers the orders of the main process from then on. The process ends when the
 * main process ends. A program calls this once.
 */
export async function serveOrders<Node, Order>(
  open: () => Promise<Node>,
  answer: (order: Order | CommonOrder) => Promise<unknown>,
): Promise<Node> {
  process.on("disconnect", () => process.exit(0));
  // Ctrl-C reaches all processes at once. The main process decides what to do.
  process.on("SIGINT", () => {});
  const node = await open();
  process.on("message", (message) => {
    const { id, order } = message as { readonly id: number; readonly order: Order };
    answer(order).then(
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
  /** The compiled program. It calls serveOrders(). */
  readonly program: URL;
  readonly env?: Readonly<Record<string, string>>;
  readonly execArgv?: readonly string[];
  /** A command that prepares something and then becomes Node.js, such as `nsenter ...`. */
  readonly launcher?: readonly string[];
  readonly onTold?: (node: string, what: unknown) => void;
}

/** The process of one node, as the main process sees it. */
export class NodeProcess<Order> {
  readonly name: string;
  readonly #options: ProcessOptions & { readonly args: readonly string[] };
  readonly #waiting = new Map<number, { readonly resolve: (result: unknown) => void; readonly reject: (error: Error) => void }>();
  #child: ChildProcess | undefined;
  #lastId = 0;

  constructor(name: string, options: ProcessOptions & { readonly args: readonly string[] }) {
    this.name = name;
    this.#options = options;
  }

  /** Returns a second process with the same options. It does not run yet. */
  twin(): NodeProcess<Order> {
    return new NodeProcess(this.name, this.#options);
  }

  get isRunning(): boolean {
    return this.#child !== undefined;
  }

  get pid(): number {
    return this.#child?.pid ?? 0;
  }

  /**
   * Resolves when the node is open. If the process ends before, it rejects with what the process
   * has written to standard error. `program` is for nodes that are not always of the same version.
   */
  async start(program: URL = this.#options.program): Promise<void> {
    const { args, env, execArgv = [], launcher = [], onTold } = this.#options;
    const [execPath, ...words] = [...launcher, process.execPath];
    const child = fork(fileURLToPath(program), args, {
      serialization: "advanced",
      stdio: ["ignore", "inherit", "pipe", "ipc"],
      env: { ...process.env, ...env },
      execPath,
      execArgv: [...words, ...execArgv],
    });
    this.#child = child;
    let said = "";
    child.stderr?.on("data", (bytes: Buffer) => {
      if (said.length < 10_000) said += String(bytes);
    });
    await new Promise<void>((resolve, reject) => {
      child.on("message", (message) => {
        const { id, result, failure, isOpen, told } = message as Reply;
        if (isOpen === true) resolve();
        else if (id === undefined) onTold?.(this.name, told);
        else {
          const waiting = this.#waiting.get(id);
          this.#waiting.delete(id);
          if (failure === undefined) waiting?.resolve(result);
          else waiting?.reject(new OrderFailure(failure));
        }
      });
      child.on("close", (code, signal) => {
        if (this.#child === child) this.#child = undefined;
        const reason = gone(`${this.name} ended (${code ?? signal}) ${said}`);
        for (const waiting of this.#waiting.values()) waiting.reject(reason);
        this.#waiting.clear();
        reject(reason);
      });
    });
  }

  async ask<T>(order: Order | CommonOrder): Promise<T> {
    const child = this.#child;
    if (child === undefined)
      throw new OrderFailure({ code: "GONE", mayHaveApplied: false, message: `${this.name} does not run` });
    const id = (this.#lastId += 1);
    return new Promise<T>((resolve, reject) => {
      this.#waiting.set(id, { resolve: resolve as (result: unknown) => void, reject });
      child.send({ id, order }, (error) => {
        if (error !== null) reject(gone(String(error)));
      });
    });
  }

  signal(signal: "SIGSTOP" | "SIGCONT"): void {
    this.#child?.kill(signal);
  }

  /** Ends the process as `kill -9` does. Resolves when the process is gone. */
  async kill(): Promise<void> {
    const child = this.#child;
    if (child === undefined) return;
    const ended = once(child, "close");
    child.kill("SIGKILL");
    await ended;
  }

  /** Closes the node before the process ends, and rejects if closing fails. */
  async close(): Promise<void> {
    await this.ask({ kind: "close" });
    await this.kill();
  }
}

function gone(message: string): OrderFailure {
  return new OrderFailure({ code: "GONE", mayHaveApplied: true, message });
}

export interface ClusterOptions extends ProcessOptions {
  readonly nodes: 1 | 3;
  /** If true, n1 founds the cluster alone, and the others join it. The default is false. */
  readonly isGrowing?: boolean;
  /**
   * More options for the engines, the same for each. The program gets all options as JSON in its
   * first argument.
   */
  readonly engine?: Omit<EngineOptions, "dataDir" | "name" | "peer" | "bootstrap">;
  /** The path of the cluster's directory begins with this. */
  readonly directoryPrefix?: string;
}

/** The nodes of a cluster. Their names are n1, n2 and n3. */
export class ProcessCluster<Order> {
  readonly directory: string;
  readonly nodes: readonly NodeProcess<Order>[];

  private constructor(directory: string, nodes: readonly NodeProcess<Order>[]) {
    this.directory = directory;
    this.nodes = nodes;
  }

  /** Makes the directory, and starts no node. */
  static async create<Order>(cluster: ClusterOptions): Promise<ProcessCluster<Order>> {
    const { nodes: count, isGrowing = false, engine, directoryPrefix, ...options } = cluster;
    const names = Array.from({ length: count }, (_, i) => `n${i + 1}`);
    const addresses = await freeAddresses(names);
    const founders = isGrowing ? { bootstrap: { n1: addresses["n1"] ?? "" } } : { bootstrap: addresses };
    const directory = mkdtempSync(directoryPrefix ?? path.join(tmpdir(), "d-engine-test-"));
    const nodes = names.map((name) => {
      const origin = isGrowing && name !== "n1" ? { join: [addresses["n1"] ?? ""] } : founders;
      const peer = count === 1 ? {} : { peer: { listen: addresses[name] ?? "" }, ...origin };
      const own: EngineOptions = { ...engine, dataDir: path.join(directory, name), name, ...peer };
      return new NodeProcess<Order>(name, { ...options, args: [JSON.stringify(own)] });
    });
    return new ProcessCluster(directory, nodes);
  }

  /** Resolves when all nodes are open and know their leader. */
  async start(): Promise<void> {
    await Promise.all(this.nodes.map((node) => node.start()));
    await Promise.all(this.nodes.map((node) => node.ask({ kind: "leader" })));
  }

  get running(): readonly NodeProcess<Order>[] {
    return this.nodes.filter((node) => node.isRunning);
  }

  /**
   * Returns the leader among these nodes, once they have one. Without an argument all running
   * nodes are asked. Give the nodes if some are stopped.
   */
  leader(among: readonly NodeProcess<Order>[] = this.running): Promise<NodeProcess<Order>> {
    return leaderOf(among);
  }

  async followers(): Promise<readonly NodeProcess<Order>[]> {
    const leader = await this.leader();
    return this.nodes.filter((node) => node !== leader);
  }

  /** Kills the processes that still run, and removes the directory. A second call does nothing. */
  async close(): Promise<void> {
    await Promise.all(this.nodes.map((node) => node.kill()));
    rmSync(this.directory, { recursive: true, force: true });
  }
}

/** Returns the node that leads, as soon as one of the nodes says that it does. */
export async function leaderOf<Order>(nodes: readonly NodeProcess<Order>[]): Promise<NodeProcess<Order>> {
  for (;;) {
    for (const node of nodes) if ((await node.ask<Leadership>({ kind: "leader" })).isLeader) return node;
    // The nodes have not noticed yet that their leader is gone.
    await sleep(10);
  }
}
