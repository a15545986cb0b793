/** Stops the application of a framework's guide in the middle of its work, and starts it again on an empty disk. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { readdirSync, rmSync, writeFileSync } from "node:fs";
import { Agent, request, type IncomingMessage } from "node:http";
import { connect } from "node:net";
import path from "node:path";
import type { TestContext } from "node:test";
import { transformSync } from "esbuild";
import pg from "pg";
import { CliProcess } from "../../src/cli/test/processes.ts";
import { freePorts } from "../../src/host/network/node-free-ports.ts";
import { until } from "../../src/host/test/until.ts";
import { readSection } from "./documents.ts";

/** Defines the names that the guides leave to the reader. A job runs until the file "proceed" exists. */
export const GUIDE_PRELUDE = `
const port = Number(process.env.PORT);
const pool = { isEnded: false, end: () => console.log("pool ended", (pool.isEnded = true)) };
async function sendInvitation(to) {
  console.log("sending", to);
  while (!process.getBuiltinModule("node:fs").existsSync("proceed")) await new Promise((resolve) => setTimeout(resolve, 20));
  console.log(pool.isEnded ? "failed" : "sent", to);
}
`;

/** Returns the examples for a framework as JavaScript, without what the page hides. */
export function readExamples(framework: string): readonly string[] {
  const tsconfigRaw = { compilerOptions: { experimentalDecorators: true } };
  const blocks = [...readSection("docs/frameworks.md", framework).matchAll(/^```ts\n([^]*?)^```$/gm)];
  return blocks.map(([, code]) => transformSync(code!, { loader: "ts", tsconfigRaw }).code);
}

/** Returns the names of the ledger's claims and seals, such as "1_claim". */
export async function readGenerations(url: string): Promise<readonly string[]> {
  const client = new pg.Client(url);
  await client.connect();
  const text =
    "SELECT name FROM d_engine.d_engine_objects WHERE prefix = $1 AND name LIKE 'discovery/generations/%' ORDER BY name";
  const prefix = new URL(url).searchParams.get("prefix") ?? "";
  const { rows } = await client.query<{ name: string }>(text, [prefix]);
  await client.end();
  return rows.map(({ name }) => name.replace(/.*\/0*/, ""));
}

export interface GuideApplication {
  readonly cwd: string;
  /** The arguments of `node`. */
  readonly args: readonly string[];
  /** An empty store. */
  readonly url: string;
  /** The exit status after SIGTERM. */
  readonly status?: number | string;
  readonly toBody?: (to: string) => string;
}

/** Starts a replica on an empty disk. */
export async function startOnEmptyDisk(
  context: TestContext,
  { cwd, args, url }: GuideApplication,
  variables: Readonly<Record<string, string>> = {},
): Promise<{ readonly program: CliProcess; readonly port: number }> {
  for (const name of readdirSync(cwd)) if (name.endsWith("data")) rmSync(path.join(cwd, name), { recursive: true });
  const [port, peerPort] = (await freePorts(2)) as [number, number];
  const environment = {
    PORT: String(port),
    D_ENGINE_DISCOVERY: url,
    D_ENGINE_BACKUP_URL: url,
    D_ENGINE_PEER_LISTEN: `http://127.0.0.1:${peerPort}`,
    D_ENGINE_CLOSE_TIMEOUT: "60s",
    ...variables,
  };
  return { program: new CliProcess(context, args, { command: [process.execPath], cwd, environment }), port };
}

function isListening(port: number): Promise<boolean> {
  const socket = connect(port, "localhost");
  return once(socket, "connect")
    .then(() => Boolean(socket.destroy()))
    .catch(() => false);
}

/** Returns the process that was stopped. */
export async function assertStopsAndResumes(context: TestContext, application: GuideApplication): Promise<CliProcess> {
  const { cwd, url, status = 0, toBody = (to) => JSON.stringify({ to }) } = application;
  const { program, port } = await startOnEmptyDisk(context, application);
  // Like a load balancer, it never closes a connection.
  const agent = new Agent({ keepAlive: true });
  context.after(() => agent.destroy());
  const beginRequest = async (to: string): Promise<() => Promise<void>> => {
    const headers = { "content-type": "application/json", expect: "100-continue" };
    const outgoing = request({ port, agent, headers, method: "POST", path: "/invitations" });
    await once(outgoing, "continue");
    return async () => {
      const [response] = (await once(outgoing.end(toBody(to)), "response")) as [IncomingMessage];
      assert.ok(response.resume().statusCode! < 300, `status ${response.statusCode}: ${program.stderr}`);
    };
  };
  await until(async () => program.child.exitCode !== null || (await isListening(port)));
  assert.equal(program.child.exitCode, null, program.stderr);
  await beginRequest("ann").then((finish) => finish());
  await program.waitForOutput(/sending ann/);
  const finishRequest = await beginRequest("bob");

  program.child.kill("SIGTERM");
  // Fastify and NestJS close their server after the jobs. Either way, the request outlasts the job.
  await new Promise((resolve) => setTimeout(resolve, 300));
  writeFileSync(path.join(cwd, "proceed"), "");
  await program.waitForOutput(/sent ann/);
  await until(async () => !(await isListening(port)));
  assert.doesNotMatch(program.stdout, /pool ended/);
  await finishRequest();
  assert.equal(await program.exited, status, program.stderr);
  assert.doesNotMatch(program.stderr, /d-engine: (?!still serving|created)/);
  assert.deepEqual(await readGenerations(url), ["1_claim", "1_seal"]);

  const { program: next, port: nextPort } = await startOnEmptyDisk(context, application);
  // A worker runs until the application closes it, which may be after the last request.
  await until(() => /sent bob/.test(program.stdout + next.stdout));
  await until(() => isListening(nextPort));
  // Next.js installs its signal handlers after it has begun to listen.
  await (await fetch(`http://localhost:${nextPort}/`, { headers: { connection: "close" } })).arrayBuffer();
  assert.doesNotMatch(next.stdout, /ann/);
  next.child.kill("SIGTERM");
  assert.equal(await next.exited, status, next.stderr);
  assert.deepEqual(await readGenerations(url), ["1_claim", "1_seal", "2_claim", "2_seal"]);
  return program;
}
