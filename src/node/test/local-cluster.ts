/**
 * Runs a cluster in this process, with real loopback connections and real disks, and all work on
 * this thread. The options include those hidden from the public API.
 */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { openEmbeddedEngine, type EmbeddedEngine } from "../../engine/embedded-engine.ts";
import type { EngineOptions } from "../../options/engine-options.ts";
import { resolveOptions } from "../../options/resolve-options.ts";
import { createNodeClock } from "../../host/time/node-clock.ts";
import type { NodeInternals } from "../context/environment.ts";
import { withPeerCredentials } from "../../engine/certificates/peer-credentials.ts";
import { openInlineNode } from "../threads/inline-port.ts";
import type { NodeOptions } from "../context/node-options.ts";
import { createInlineEnvironment } from "../real-environment.ts";
import { freeAddresses } from "../../host/test/free-addresses.ts";

export class LocalCluster {
  readonly directory: string = mkdtempSync(join(tmpdir(), "d-engine-cluster-"));
  readonly bootstrap: Readonly<Record<string, string>>;
  readonly engines: Map<string, EmbeddedEngine> = new Map();
  readonly #overrides: Partial<NodeOptions>;
  readonly #inspectors: Map<string, () => NodeInternals> = new Map();

  private constructor(bootstrap: Readonly<Record<string, string>>, overrides: Partial<NodeOptions>) {
    this.bootstrap = bootstrap;
    this.#overrides = overrides;
  }

  /** Reserves addresses for the given names without opening any member. */
  static async create(names: readonly string[], overrides: Partial<NodeOptions> = {}): Promise<LocalCluster> {
    return new LocalCluster(await freeAddresses(names), overrides);
  }

  dataDir(name: string): string {
    return join(this.directory, name);
  }

  async open(name: string, engineOptions: Partial<EngineOptions> = {}): Promise<EmbeddedEngine> {
    const { node, settings } = resolveOptions({
      dataDir: this.dataDir(name),
      name,
      bootstrap: this.bootstrap,
      peer: { listen: this.bootstrap[name]! },
      thread: "inline",
      electionTimeoutMs: 300,
      heartbeatMs: 30,
      timeoutMs: 20_000,
      ...engineOptions,
    });
    const options: NodeOptions = { ...(await withPeerCredentials(node)), ...this.#overrides };
    const environment = createInlineEnvironment(options);
    const port = await openInlineNode({ ...environment, observe: (inspect) => this.#inspectors.set(name, inspect) }, options);
    const engine = await openEmbeddedEngine(port, createNodeClock(), settings);
    this.engines.set(name, engine);
    return engine;
  }

  async openAll(): Promise<readonly EmbeddedEngine[]> {
    return Promise.all(Object.keys(this.bootstrap).map((name) => this.open(name)));
  }

  /** Returns the internals of an open member. */
  internals(name: string): NodeInternals {
    return this.#inspectors.get(name)!();
  }

  async leader(): Promise<EmbeddedEngine> {
    for (;;) {
      for (const engine of this.engines.values()) if (engine.isLeader()) return engine;
      await new Promise((resolve) => setTimeout(resolve, 10));
    }
  }

  async close(name: string): Promise<void> {
    await this.engines.get(name)?.close();
    this.engines.delete(name);
  }

  async destroy(): Promise<void> {
    await Promise.all([...this.engines.values()].map((engine) => engine.close()));
    rmSync(this.directory, { recursive: true, force: true });
  }
}
