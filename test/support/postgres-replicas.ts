/** Replicas in this process, whose peer connections can be cut. */
import path from "node:path";
import type { TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Engine, type StoreSource } from "d-engine";
import { freePorts } from "../../src/host/network/node-free-ports.ts";
import { until } from "../../src/host/test/until.ts";
import { PeerProxy } from "../chaos/pair/peer-proxy.ts";
import { POSTGRES_PASSWORD, PostgresServer, postgresUrl } from "./postgres.ts";
import { temporaryDirectory } from "./temporary-directory.ts";

type ReplicaOptions = Partial<Parameters<typeof Engine.open>[0]> & {
  readonly joinKey?: string;
  /** Another copy or version of the package. */
  readonly library?: typeof Engine | undefined;
};

export class Replicas {
  readonly logs: string[] = [];
  readonly #engines: Engine[] = [];
  readonly #proxies: PeerProxy[] = [];

  readonly #period: { readonly synchronousForMs?: number };

  /** An old cluster does not start with a synchronous backup, as if it had been running for a minute. */
  constructor(context: TestContext, age: "young" | "old" = "young") {
    this.#period = age === "old" ? { synchronousForMs: 0 } : {};
    context.after(async () => {
      await Promise.all(this.#engines.map((engine) => engine.close({ leave: false })));
      for (const proxy of this.#proxies) proxy.close();
    });
  }

  /** Starts one with an empty disk. */
  async open(url: StoreSource, { joinKey = "k".repeat(32), library = Engine, ...options }: ReplicaOptions = {}): Promise<Engine> {
    const [advertised, real] = (await freePorts(2)) as [number, number];
    const proxy = new PeerProxy((error) => this.logs.push(String(error)));
    this.#proxies.push(proxy);
    proxy.moveTo(advertised, real);
    proxy.setUp(true);
    const engine = await library.open({
      dataDir: path.join(temporaryDirectory(), "data"),
      role: "voter",
      discovery: url,
      peer: { listen: `127.0.0.1:${real}`, advertise: `127.0.0.1:${advertised}`, joinKey },
      timeoutMs: 60_000,
      closeTimeoutMs: 60_000,
      log: (record) => this.logs.push(JSON.stringify(record)),
      ...options,
      backup: {
        ...this.#period,
        ...(options.backup ?? { ...(typeof url === "string" ? { url } : { store: url }), intervalMs: 100 }),
      },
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
  for (const engine of engines) await poll(async () => /^d_engine_failures_tolerated 1$/m.test(await engine.metrics()));
}

/** Like until(), but it leaves the CPU to the database and the replicas. */
export function poll(condition: () => boolean | Promise<boolean>): Promise<void> {
  return until(async () => (await condition()) || sleep(20, false), 120_000);
}

export async function warningsOf(engine: Engine): Promise<string> {
  return (await engine.maintenance.status()).warnings.join("\n");
}

interface HostedDatabase {
  readonly replicas: Replicas;
  readonly server: PostgresServer;
  /** Connects as `app`. */
  readonly url: string;
  readonly queryAsApp: (text: string) => Promise<unknown>;
}

/** Starts a server whose database belongs to the ordinary role `app`. */
export async function openHostedDatabase(context: TestContext): Promise<HostedDatabase> {
  const replicas = new Replicas(context);
  const server = await PostgresServer.start();
  context.after(() => server.close());
  await server.query(`CREATE ROLE app LOGIN PASSWORD '${POSTGRES_PASSWORD}'; ALTER DATABASE postgres OWNER TO app`);
  const queryAsApp = (text: string): Promise<unknown> => server.query(`SET ROLE app; ${text}`);
  return { replicas, server, url: postgresUrl(server.port, { user: "app" }), queryAsApp };
}
