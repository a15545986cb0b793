/** Runs the services of examples/web-and-worker/compose.yaml as processes, unchanged, on a volume or on Redis. */
import assert from "node:assert/strict";
import { cpSync, mkdirSync, symlinkSync } from "node:fs";
import path from "node:path";
import type { TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { parse } from "yaml";
import { CliProcess } from "../../src/cli/test/processes.ts";
import { freePorts } from "../../src/host/network/node-free-ports.ts";
import { until } from "../../src/host/test/until.ts";
import { readText, repoPath, ROOT } from "../support/paths.ts";
import { findPeer } from "../support/postgres.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { findViolations, type AcknowledgedJob, type Run } from "./history.ts";

export type Service = "web" | "worker" | "migrate";
export type Store = "d-engine" | "Redis";
export type StopSignal = "SIGTERM" | "SIGKILL";

interface ComposeFile {
  readonly services: Record<
    Service,
    { readonly command: string[]; readonly environment: { readonly D_ENGINE_DATA_DIR: string } }
  >;
}

const REDIS_SERVER = findPeer("REDIS_SERVER", "redis");
const KEYV = findPeer("KEYV_LIBRARIES", "keyv");
export const WITHOUT_PEERS: string | false = (!REDIS_SERVER || !KEYV) && "run scripts/install-peers.sh redis keyv";

const EXAMPLE = "examples/web-and-worker";
const COMPOSE = parse(readText(`${EXAMPLE}/compose.yaml`), { merge: true }) as ComposeFile;
const READY = { web: /listening on port (\d+)/, worker: /waiting for jobs/, migrate: /added job (\d+)/ };
const REQUEST_INTERVAL_MS = 50;
const JOB_SECONDS = 0.2;
/** On Redis, the job of a killed worker waits for its lock, and then for up to two checks. */
const SETTLE_MS_MAX = 150_000;

export class Deployment {
  readonly #context: TestContext;
  readonly #cwd = temporaryDirectory();
  readonly #processes: CliProcess[] = [];
  readonly #migrations: CliProcess[] = [];
  readonly #killedAt = new Map<CliProcess, number>();
  readonly #failedRequests: string[] = [];
  readonly #added: { readonly id: string; readonly killsBefore: number }[] = [];
  #workerKills = 0;
  #redisUrl = "";
  #webUrl = "";
  #isLoaded = true;

  static async create(context: TestContext, store: Store): Promise<Deployment> {
    const deployment = new Deployment(context);
    if (store === "Redis") await deployment.#useRedis();
    return deployment;
  }

  private constructor(context: TestContext) {
    this.#context = context;
    cpSync(repoPath(EXAMPLE), this.#cwd, { recursive: true });
    const modules = path.join(this.#cwd, "node_modules");
    mkdirSync(modules);
    symlinkSync(ROOT, path.join(modules, "d-engine"));
    for (const name of ["bullmq", "express"]) symlinkSync(repoPath(`node_modules/${name}`), path.join(modules, name));
    for (const name of ["keyv", "@keyv"]) symlinkSync(path.join(KEYV!, "6/node_modules", name), path.join(modules, name));
  }

  async #useRedis(): Promise<void> {
    const [port] = await freePorts(1);
    const server = new CliProcess(this.#context, ["--port", String(port)], { command: [REDIS_SERVER!], cwd: this.#cwd });
    await server.waitForOutput(/Ready to accept/);
    this.#redisUrl = `redis://127.0.0.1:${port}`;
    cpSync(path.join(this.#cwd, "stores.redis.js"), path.join(this.#cwd, "stores.js"));
  }

  /** Resolves once the process is ready. A web process gets requests from then on, until it is signaled. */
  async start(service: Service): Promise<CliProcess> {
    const { command, environment: declared } = COMPOSE.services[service];
    const D_ENGINE_DATA_DIR = path.join(this.#cwd, declared.D_ENGINE_DATA_DIR);
    const environment = { D_ENGINE_DATA_DIR, REDIS_URL: this.#redisUrl, PORT: "0", NODE_ENV: "production" };
    const program = new CliProcess(this.#context, command.slice(1), { command: [process.execPath], cwd: this.#cwd, environment });
    this.#processes.push(program);
    const [, number = ""] = await program.waitForOutput(READY[service]);
    if (service === "migrate") {
      this.#migrations.push(program);
      this.#added.push({ id: number, killsBefore: this.#workerKills });
    } else if (service === "web") {
      this.#webUrl = `http://localhost:${number}`;
      void this.#sendRequests(program);
    }
    return program;
  }

  async stop(program: CliProcess, signal: StopSignal): Promise<void> {
    if (signal === "SIGKILL" && READY.worker.test(program.stdout)) this.#workerKills++;
    if (signal === "SIGKILL") this.#killedAt.set(program, Date.now());
    program.child.kill(signal);
    assert.equal(await program.exited, signal === "SIGKILL" ? signal : 0, program.stderr);
  }

  /** Resolves with the ID of a job that the web process has acknowledged. */
  async add(seconds: number): Promise<string> {
    const killsBefore = this.#workerKills;
    const { id } = await this.#request<{ id: string }>("POST", `/reports?seconds=${seconds}`);
    this.#added.push({ id, killsBefore });
    return id;
  }

  /** Waits for the acknowledged jobs, for which both services must be running, and checks the history. */
  async check(): Promise<void> {
    this.#isLoaded = false;
    const jobs: AcknowledgedJob[] = [];
    for (const { id, killsBefore } of this.#added)
      jobs.push({ ...(await this.#waitForJob(id)), id, kills: this.#workerKills - killsBefore });
    for (const migration of this.#migrations) assert.equal(await migration.exited, 0, migration.stderr);
    const running = this.#processes.filter((each) => !each.child.killed && !this.#migrations.includes(each));
    await Promise.all(running.map((program) => this.stop(program, "SIGTERM")));
    const runs = this.#processes.flatMap((program) => this.#runsOf(program));
    this.#context.diagnostic(`${this.#processes.length} processes, ${jobs.length} jobs, ${runs.length} runs`);
    assert.deepEqual(findViolations({ failedRequests: this.#failedRequests, jobs, runs }), []);
    // Keyv reports a failed call only as an event, which the example prints.
    for (const { stderr } of this.#processes) assert.doesNotMatch(stderr, /Error/);
  }

  async #waitForJob(id: string): Promise<Pick<AcknowledgedJob, "state" | "error">> {
    let job = { state: "" };
    await until(async () => {
      job = await this.#request("GET", `/reports/${id}`);
      return ["completed", "failed", "unknown"].includes(job.state) || (await sleep(250, false));
    }, SETTLE_MS_MAX);
    return job;
  }

  async #sendRequests({ child }: CliProcess): Promise<void> {
    while (this.#isLoaded && !child.killed && child.exitCode === null) {
      try {
        await this.#request("GET", `/reports/${await this.add(JOB_SECONDS)}`);
      } catch (error) {
        if (!child.killed) this.#failedRequests.push(String(error));
      }
      await sleep(REQUEST_INTERVAL_MS);
    }
  }

  async #request<T>(method: string, target: string): Promise<T> {
    const response = await fetch(this.#webUrl + target, { method, headers: { connection: "close" } });
    if (response.status >= 500) throw new Error(`${method} ${target}: status ${response.status}`);
    return (await response.json()) as T;
  }

  #runsOf(program: CliProcess): Run[] {
    const lines = [...program.stdout.matchAll(/^(\S+) (started|finished) (\d+)$/gm)];
    const events = lines.map(([, time, kind, id]) => ({ at: Date.parse(time!), kind, id: id! }));
    return events.flatMap(({ at, kind, id }, index) => {
      if (kind !== "started") return [];
      const end = events.slice(index).find((later) => later.id === id && later.kind === "finished");
      return { id, startedAt: at, endedAt: end?.at ?? this.#killedAt.get(program) ?? Number.POSITIVE_INFINITY };
    });
  }
}
