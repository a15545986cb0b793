/** Starts processes of application-process.ts, as replicas that find each other through a bucket or on one data directory. */
import assert from "node:assert/strict";
import path from "node:path";
import type { TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import type { EngineOptions } from "d-engine";
import { freePorts } from "../../src/host/network/node-free-ports.ts";
import { S3_ENVIRONMENT, startMemoryS3 } from "../support/memory-s3.ts";
import { NodeProcess } from "../support/process-cluster.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import type { ApplicationCommand, ApplicationHealth, ApplicationOptions } from "./application-process.ts";
import { History, type Report } from "./history.ts";

export type Application = NodeProcess<ApplicationCommand>;
export type Role = "leader" | "follower";

const WAIT_MS_MAX = 120_000;

export async function waitUntil(expectation: string, condition: () => boolean | Promise<boolean>): Promise<void> {
  for (const deadline = performance.now() + WAIT_MS_MAX; !(await condition()); await sleep(20))
    assert.ok(performance.now() < deadline, `waited ${WAIT_MS_MAX / 1_000} s in vain until ${expectation}`);
}

export const healthOf = (replica: Application): Promise<ApplicationHealth> => replica.request({ kind: "health" });

export const waitForRedundancy = (replicas: readonly Application[]): Promise<void> =>
  waitUntil("any replica can fail", async () => (await Promise.all(replicas.map(healthOf))).every((each) => each.isRedundant));

/** Returns the replica of the pair that has this role, and then the other. */
export async function byRole(pair: readonly Application[], role: Role): Promise<[Application, Application]> {
  const [first, second] = pair as [Application, Application];
  return (await healthOf(first)).isLeader === (role === "leader") ? [first, second] : [second, first];
}

export class Applications {
  readonly history: History = new History();
  readonly directory: string = temporaryDirectory();
  readonly #options: Partial<ApplicationOptions>;
  readonly #started: Application[] = [];
  readonly #bucket = startMemoryS3();

  constructor(context: TestContext, options: Partial<ApplicationOptions> = {}) {
    this.#options = options;
    context.after(() => this.close());
  }

  async start(engine: EngineOptions): Promise<Application> {
    const application: Application = new NodeProcess(`process ${this.#started.length + 1}`, {
      program: new URL("application-process.ts", import.meta.url),
      args: [JSON.stringify({ ...this.#options, engine: { ...this.#options.engine, ...engine } })],
      // Parsing extra certificates would add a fifth of a second to each start.
      env: { ...S3_ENVIRONMENT, NODE_EXTRA_CA_CERTS: "" },
      onNotification: (name, report) => this.history.record(name, report as Report),
    });
    this.#started.push(application);
    await application.start();
    return application;
  }

  /** Starts a replica with an empty disk. */
  async startReplica(): Promise<Application> {
    const [[port], { url }] = await Promise.all([freePorts(1), this.#bucket]);
    return this.start({
      dataDir: path.join(this.directory, `disk-${port}`),
      discovery: url,
      peer: { listen: `127.0.0.1:${port}` },
    });
  }

  async startPair(): Promise<Application[]> {
    const pair = [await this.startReplica(), await this.startReplica()];
    await waitForRedundancy(pair);
    return pair;
  }

  async close(): Promise<void> {
    await Promise.all(this.#started.map((application) => application.kill()));
    (await this.#bucket).close();
  }
}
