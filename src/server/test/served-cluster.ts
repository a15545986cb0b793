/** An in-process cluster, for testing what members report about each other. */
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import path from "node:path";
import { Engine } from "../../index.ts";
import { serve, type Server } from "../serve.ts";
import { WireClient, type CleanupScope } from "./wire.ts";
import { freeAddresses } from "../../host/test/free-addresses.ts";

export const NAMES: readonly string[] = ["n1", "n2", "n3"];

/** Three members, each with a server. All close when the test ends. */
export class ServedCluster {
  readonly engines: Map<string, Engine> = new Map();
  readonly servers: Map<string, Server> = new Map();
  readonly #directory: string;
  readonly #bootstrap: Readonly<Record<string, string>>;

  private constructor(directory: string, bootstrap: Readonly<Record<string, string>>) {
    this.#directory = directory;
    this.#bootstrap = bootstrap;
  }

  static async start(context: CleanupScope): Promise<ServedCluster> {
    const directory = await mkdtemp(path.join(tmpdir(), "d-engine-members-"));
    const cluster = new ServedCluster(directory, await freeAddresses(NAMES));
    context.after(async () => {
      await Promise.all(NAMES.map((name) => cluster.stop(name)));
      await rm(directory, { recursive: true, force: true });
    });
    await Promise.all(NAMES.map((name) => cluster.open(name)));
    await Promise.all([...cluster.engines.values()].map((engine) => engine.waitReady({ timeoutMs: 20_000 })));
    return cluster;
  }

  async open(name: string): Promise<void> {
    const bootstrap = this.#bootstrap;
    const dataDir = path.join(this.#directory, name);
    const peer = { listen: bootstrap[name]! };
    const engine = await Engine.open({
      dataDir,
      name,
      bootstrap,
      peer,
      electionTimeoutMs: 1_500,
      heartbeatMs: 40,
      timeoutMs: 20_000,
    });
    this.engines.set(name, engine);
    this.servers.set(name, await serve(engine, { listen: "127.0.0.1:0" }));
  }

  async stop(name: string): Promise<void> {
    await this.servers.get(name)?.close({ graceMs: 0 });
    await this.engines.get(name)?.close();
    this.servers.delete(name);
    this.engines.delete(name);
  }

  urls(): Readonly<Record<string, readonly string[]>> {
    return Object.fromEntries(
      [...this.servers].map(([name, { addresses }]) => [name, addresses.map((address) => `http://${address}`)]).toSorted(),
    );
  }

  /** Waits until the engine knows every member's addresses. */
  async waitForUrls(engine: Engine, urls: Readonly<Record<string, readonly string[]>> = this.urls()): Promise<void> {
    for await (const { members } of engine.watchMembers()) {
      const reported = Object.fromEntries(members.map(({ name, clientAddresses }) => [name, clientAddresses]).toSorted());
      if (JSON.stringify(reported) === JSON.stringify(urls)) return;
    }
  }

  client(context: CleanupScope, name: string): WireClient {
    return new WireClient(context, this.servers.get(name)!.addresses[0]!);
  }

  leader(): Engine {
    return [...this.engines.values()].find((engine) => engine.isLeader())!;
  }
}
