/** Runs node.ts in three child processes, and sends them requests. */
import { fork, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { createServer, type AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import type { EngineOptions } from "d-engine";
import type { DemoRequest, NodeMessage, Responses } from "./protocol.ts";

type OnWatchEvent = (node: string, text: string) => void;

/** The engine rejected a request, or its process is not running. */
export class RequestError extends Error {}

export class DemoNode {
  readonly name: string;
  readonly #options: EngineOptions;
  readonly #onWatchEvent: OnWatchEvent;
  readonly #pending = new Map<number, { resolve(result: unknown): void; reject(error: Error): void }>();
  #child: ChildProcess | undefined;
  #lastId = 0;

  constructor(options: EngineOptions & { readonly name: string }, onWatchEvent: OnWatchEvent) {
    this.name = options.name;
    this.#options = options;
    this.#onWatchEvent = onWatchEvent;
  }

  get isRunning(): boolean {
    return this.#child !== undefined;
  }

  get pid(): number | undefined {
    return this.#child?.pid;
  }

  /** Resolves once the engine is open. */
  start(): Promise<void> {
    const child = fork(new URL("node.ts", import.meta.url), [JSON.stringify(this.#options)], {
      stdio: ["ignore", "inherit", "pipe", "ipc"],
    });
    this.#child = child;
    let stderr = "";
    child.stderr?.on("data", (bytes) => (stderr = (stderr + String(bytes)).slice(-10_000)));
    return new Promise((resolve, reject) => {
      child.on("message", (message: NodeMessage) => {
        if (message.kind === "open") return resolve();
        if (message.kind === "watchEvent") return this.#onWatchEvent(this.name, message.text);
        const pending = this.#pending.get(message.id);
        this.#pending.delete(message.id);
        if (message.kind === "result") pending?.resolve(message.result);
        else pending?.reject(new RequestError(message.text));
      });
      child.on("close", (status, signal) => {
        this.#child = undefined;
        const error = new RequestError(`${this.name} exited (${status ?? signal}) ${stderr}`);
        for (const pending of this.#pending.values()) pending.reject(error);
        this.#pending.clear();
        reject(error);
      });
    });
  }

  request<Request extends DemoRequest>(request: Request): Promise<Responses[Request["kind"]]> {
    return new Promise((resolve, reject) => {
      if (this.#child === undefined) throw new RequestError(`${this.name} is not running`);
      const id = (this.#lastId += 1);
      this.#pending.set(id, { resolve, reject });
      // A send fails only if the process is exiting, which rejects the request.
      this.#child.send({ id, request }, () => {});
    });
  }

  async kill(): Promise<void> {
    if (this.#child === undefined) return;
    this.#child.kill("SIGKILL");
    await once(this.#child, "close");
  }
}

export class DemoCluster {
  readonly nodes: readonly DemoNode[];
  readonly #directory = mkdtempSync(path.join(tmpdir(), "d-engine-demo-"));

  /** `bootstrap` has each node's peer address, by name. */
  constructor(bootstrap: Readonly<Record<string, string>>, onWatchEvent: OnWatchEvent) {
    this.nodes = Object.entries(bootstrap).map(
      ([name, listen]) =>
        new DemoNode({ dataDir: path.join(this.#directory, name), name, peer: { listen }, bootstrap }, onWatchEvent),
    );
  }

  get running(): readonly DemoNode[] {
    return this.nodes.filter((node) => node.isRunning);
  }

  /** Resolves once all nodes know their leader. */
  async start(): Promise<void> {
    await Promise.all(this.nodes.map((node) => node.start()));
    await Promise.all(this.nodes.map((node) => node.request({ kind: "leader" })));
  }

  async leader(): Promise<DemoNode> {
    while (this.running.length > 0) {
      for (const node of this.running) if ((await node.request({ kind: "leader" })).isLeader) return node;
      // The nodes have not yet noticed that their leader is gone.
      await sleep(10);
    }
    throw new RequestError("no node is running; start one");
  }

  /** Kills the nodes and removes their data. */
  async close(): Promise<void> {
    await Promise.all(this.nodes.map((node) => node.kill()));
    rmSync(this.#directory, { recursive: true, force: true });
  }
}

/** Returns an unused local address for each name. */
export async function findAddresses(names: readonly string[]): Promise<Record<string, string>> {
  const servers = names.map(() => createServer().listen(0, "127.0.0.1"));
  await Promise.all(servers.map((server) => once(server, "listening")));
  const ports = servers.map((server) => (server.address() as AddressInfo).port);
  await Promise.all(servers.map((server) => once(server.close(), "close")));
  return Object.fromEntries(names.map((name, i) => [name, `127.0.0.1:${ports[i]}`]));
}
