/** Real processes that open an engine from their variables, and run the code that a test sends them. */
import assert from "node:assert/strict";
import { readdirSync } from "node:fs";
import type { TestContext } from "node:test";
import { pathToFileURL } from "node:url";
import type { CliProcess } from "../../src/cli/test/processes.ts";
import { freePorts } from "../../src/host/network/node-free-ports.ts";
import { until } from "../../src/host/test/until.ts";
import { S3_ENVIRONMENT, startMemoryS3 } from "../support/memory-s3.ts";
import { PostgresServer } from "../support/postgres.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { startApplication, writeApplication } from "./stop-signals.ts";

export type Variables = Readonly<Record<string, string>>;

/** Its open input is all that keeps it alive. It complains on stderr if its logger runs during the exit. */
const createProgram = (options: string): string => `
  import { existsSync, writeSync } from "node:fs";
  import { createInterface } from "node:readline";
  const block = (ms) => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
  let exitedAt;
  process.on("exit", () => (exitedAt = performance.now()));
  const log = (record) => writeSync(exitedAt === undefined ? 1 : 2, JSON.stringify(record) + "\\n");
  const engine = await Engine.open({ log, ${options} });
  createInterface({ input: process.stdin }).on("line", async (line) => {
    const [id, code] = JSON.parse(line);
    console.log("result", id, JSON.stringify((await eval("(async () => " + code + ")()")) ?? null));
  });`;

const TIME_EXIT = `void process.on("exit", () => writeSync(1, "delayed " + Math.round(performance.now() - exitedAt) + "\\n"))`;

/** The code for each kind of exit that Node.js reports, and its status. */
export const ENDINGS = {
  "process.exit()": ["process.exit(3)", 3],
  "an uncaught exception": [`void setImmediate(() => { throw new Error("crash"); })`, 1],
  "an unhandled rejection": [`void Promise.reject(new Error("crash"))`, 1],
  "an empty event loop": ["void process.stdin.destroy()", 0],
} as const;

export class ExitingProcess {
  readonly program: CliProcess;
  readonly #context: TestContext;
  #nextId = 0;

  private constructor(context: TestContext, program: CliProcess) {
    this.#context = context;
    this.program = program;
  }

  /** `options` is the source of further options of Engine.open. `launcher` precedes `node` in the command. */
  static async start(
    context: TestContext,
    environment: Variables,
    options = "",
    launcher: readonly string[] = [],
  ): Promise<ExitingProcess> {
    const command = [...launcher, process.execPath];
    const program = startApplication(context, writeApplication(createProgram(options)), { environment, command });
    await program.waitForOutput(/^started/m);
    return new ExitingProcess(context, program);
  }

  /** Evaluates an expression without waiting for it. */
  send(code: string): number {
    this.program.child.stdin!.write(`${JSON.stringify([this.#nextId, code])}\n`);
    return this.#nextId++;
  }

  async run<Result>(code: string): Promise<Result> {
    const [, json] = await this.program.waitForOutput(new RegExp(`^result ${this.send(code)} (.*)\n`, "m"));
    return JSON.parse(json!) as Result;
  }

  count(): Promise<number> {
    return this.run(`engine.increment("count")`);
  }

  async roles(): Promise<string> {
    return (await this.run<string[]>("(await engine.listMembers()).members.map(({ role }) => role)")).sort().join();
  }

  async runsNode(): Promise<boolean> {
    return /^d_engine_runs_node 1/m.test(await this.run("engine.metrics()"));
  }

  async waitUntilHealthy(): Promise<this> {
    await until(() => this.run("engine.health().ready"));
    return this;
  }

  /** By then, several requests to a store that hangs are in flight. */
  async waitUntilLeaseLapses(): Promise<void> {
    await until(() => this.run(`(await sleep(100), engine.get("k", { timeoutMs: 500 }).then(() => false, () => true))`));
  }

  /** Asserts that the exit has that status, takes at most three seconds, and prints only the expected warning. */
  async exit([code, status]: readonly [string, number] = ENDINGS["process.exit()"], warning?: RegExp): Promise<void> {
    this.send(`(${TIME_EXIT}, ${code})`);
    await this.program.waitForOutput(/^delayed/m);
    assert.equal(await this.program.exited, status, this.program.stderr);
    const { stdout, stderr } = this.program;
    const delayMs = Number(/^delayed (\d+)/m.exec(stdout)![1]);
    this.#context.diagnostic(`the exit took ${delayMs} ms`);
    assert.ok(delayMs <= 3_000, `${delayMs} ms`);
    assert.doesNotMatch(stderr, /"level"/);
    if (warning === undefined) assert.doesNotMatch(stderr, /^d-engine:/m);
    else assert.match(stderr, warning);
  }
}

/** The variables of a replica with an empty disk and a port of its own. */
export async function replicaVariables(url: string, overrides: Variables = {}): Promise<Variables> {
  return {
    ...S3_ENVIRONMENT,
    D_ENGINE_DISCOVERY: url,
    D_ENGINE_BACKUP_URL: url,
    D_ENGINE_DATA_DIR: temporaryDirectory(),
    D_ENGINE_PEER_LISTEN: `http://127.0.0.1:${(await freePorts(1))[0]}`,
    ...overrides,
  };
}

export async function startReplica(
  context: TestContext,
  url: string,
  overrides: Variables = {},
  options = "",
): Promise<ExitingProcess> {
  return await (await ExitingProcess.start(context, await replicaVariables(url, overrides), options)).waitUntilHealthy();
}

export const AFTER_FIRST_MINUTE = "backup: { url: process.env.D_ENGINE_BACKUP_URL, synchronousForMs: 0 }";

export async function startS3(context: TestContext): ReturnType<typeof startMemoryS3> {
  const s3 = await startMemoryS3();
  context.after(() => s3.close());
  s3.delayMs = 20;
  return s3;
}

export async function startPostgres(context: TestContext): Promise<string> {
  const server = await PostgresServer.start();
  context.after(() => server.close());
  return server.url;
}

export function createFileStore(): string {
  return pathToFileURL(temporaryDirectory()).href;
}

/** Returns a list such as "1_claim,1_seal". */
export function listGenerations(fileUrl: string): string {
  const names = readdirSync(new URL(`${fileUrl}/discovery/generations`)).filter((name) => /^\d+_(?:claim|seal)$/.test(name));
  return names
    .sort()
    .map((name) => name.replace(/^0+/, ""))
    .join();
}

/** Starts a replica on an empty disk, and asserts that it finds a seal, and a counter with that value. */
export async function assertSealed(
  context: TestContext,
  url: string,
  count: number,
  overrides: Variables = {},
): Promise<ExitingProcess> {
  const next = await startReplica(context, url, overrides);
  assert.match(next.program.stdout, /continuing from the sealed backup/);
  assert.equal(await next.count(), count + 1);
  return next;
}
