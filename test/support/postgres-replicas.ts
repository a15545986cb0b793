/** Replicas in this process, whose peer connections can be cut. */
import path from "node:path";
import type { TestContext } from "node:test";
import { Engine, type StoreSource } from "d-engine";
import { freePorts } from "../../src/host/node-free-ports.ts";
import { until } from "../../src/host/test/until.ts";
import { PeerProxy } from "../chaos/pair/peer-proxy.ts";
import { temporaryDirectory } from "./temporary-directory.ts";

export class Replicas {
  readonly logs: string[] = [];
  readonly #engines: Engine[] = [];
  readonly #proxies: PeerProxy[] = [];

  constructor(context: TestContext) {
    context.after(async () => {
      await Promise.all(this.#engines.map((engine) => engine.close({ leave: false })));
      for (const proxy of this.#proxies) proxy.close();
    });
  }

  /** Starts one with an empty disk. */
  async open(url: StoreSource, options: Partial<Parameters<typeof Engine.open>[0]> = {}): Promise<Engine> {
    const [advertised, real] = (await freePorts(2)) as [number, number];
    const proxy = new PeerProxy((error) => this.logs.push(String(error)));
    this.#proxies.push(proxy);
    proxy.moveTo(advertised, real);
    proxy.setUp(true);
    const engine = await Engine.open({
      dataDir: path.join(temporaryDirectory(), "data"),
      discovery: url,
      backup: { url, intervalMs: 100 },
      peer: { listen: `127.0.0.1:${real}`, advertise: `127.0.0.1:${advertised}`, joinKey: "k".repeat(32) },
      timeoutMs: 60_000,
      closeTimeoutMs: 60_000,
      log: (record) => this.logs.push(JSON.stringify(record)),
      ...options,
    });
    this.#engines.push(engine);
    return engine;
  }

  setPartitioned(isPartitioned: boolean): void {
    for (const proxy of this.#proxies) proxy.block(isPartitioned ? "cut" : undefined);
  }

  countLogs(pattern: RegExp): number {
    return this.logs.filter((line) => pattern.test(line)).length;
  }
}

export async function untilRedundant(...engines: readonly Engine[]): Promise<void> {
  for (const engine of engines) await until(async () => /^d_engine_failures_tolerated 1$/m.test(await engine.metrics()));
}
