/** A replica whose process exits without close(). It has half a second, so these tests depend on real time. */
import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { pathToFileURL } from "node:url";
import type { CliProcess } from "../../src/cli/test/processes.ts";
import { freePorts } from "../../src/host/network/node-free-ports.ts";
import { readGenerations } from "../docs/framework-guides.ts";
import { S3_ENVIRONMENT, startMemoryS3 } from "../support/memory-s3.ts";
import { PostgresServer, WITHOUT_POSTGRES } from "../support/postgres.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { startApplication, writeApplication } from "./stop-signals.ts";

const EXIT_ON_INPUT = `
  await engine.lock("lock", { timeoutMs: 5_000, ttlMs: 60_000 });
  void once(process.stdin, "data").then(async () => {
    console.log("count", await engine.increment("count"));
    const exitedAt = performance.now();
    process.on("exit", () => console.log("delayed", Math.round(performance.now() - exitedAt)));
    process.exit(3);
  });`;
const MAIN = `const engine = await Engine.open(); ${EXIT_ON_INPUT}`;
const TOO_SLOW = /^d-engine: the last replica .* \(that takes more than half a second\)/;

async function start(context: TestContext, cwd: string, url: string, variables = {}): Promise<CliProcess> {
  const peer = `http://127.0.0.1:${(await freePorts(1))[0]}`;
  const environment = { D_ENGINE_DISCOVERY: url, D_ENGINE_BACKUP_URL: url, D_ENGINE_LISTEN_PEER_URLS: peer };
  const program = startApplication(context, cwd, { environment: { ...S3_ENVIRONMENT, ...environment, ...variables } });
  await program.waitForOutput(/started/);
  return program;
}

async function exit(context: TestContext, program: CliProcess): Promise<void> {
  program.child.stdin!.write("\n");
  assert.equal(await program.exited, 3, program.stderr);
  const delayMs = Number(/delayed (\d+)/.exec(program.stdout)![1]);
  context.diagnostic(`the exit took ${delayMs} ms`);
  assert.ok(delayMs < 1_000);
}

/** The next replica has an empty disk. An overloaded machine may miss the limit, and then restarts with the same disk. */
async function assertSealsAtExit(context: TestContext, url: string, code = MAIN, variables = {}): Promise<void> {
  const cwd = writeApplication(code);
  for (let count = 1; count <= 5; count++) {
    const last = await start(context, cwd, url, variables);
    await exit(context, last);
    if (TOO_SLOW.test(last.stderr)) continue;
    assert.match(last.stderr, /^(?:d-engine: created a store in .*\n)?$/);
    const next = await start(context, writeApplication(code), url, variables);
    await exit(context, next);
    return assert.match(next.stdout, new RegExp(`count ${count + 1}`));
  }
  assert.fail("every exit was too slow");
}

test("process.exit() on the last replica releases its locks and seals a bucket", async (context) => {
  const s3 = await startMemoryS3();
  context.after(() => s3.close());
  s3.delayMs = 20;
  await assertSealsAtExit(context, s3.url);
  assert.ok([...s3.objects.keys()].some((name) => name.endsWith("1_seal")));
});

test("process.exit() seals with two engines in the process, and with a ledger apart from the backup", async (context) => {
  const [ledger, backup] = [temporaryDirectory(), temporaryDirectory()].map((directory) => pathToFileURL(directory).href);
  await assertSealsAtExit(context, ledger!, `${MAIN} await Engine.open();`, { D_ENGINE_BACKUP_URL: backup });
});

test(
  "process.exit() seals PostgreSQL through a URL, and says why not through a pool",
  { skip: WITHOUT_POSTGRES },
  async (context) => {
    const server = await PostgresServer.start();
    context.after(() => server.close());
    await assertSealsAtExit(context, server.url);
    assert.deepEqual((await readGenerations(server.url)).slice(0, 2), ["1_claim", "1_seal"]);
    const other = await PostgresServer.start();
    context.after(() => other.close());
    const code = `const url = new (await import("pg")).default.Pool({ connectionString: process.env.D_ENGINE_DISCOVERY });
    const engine = await Engine.open({ discovery: url, backup: { url } }); ${EXIT_ON_INPUT}`;
    const program = await start(context, writeApplication(code), other.url);
    await exit(context, program);
    assert.match(program.stderr, /^d-engine: the last replica .*only on the application's thread.*empty disk/);
  },
);

test("a replica that exits unsealed says what the next start needs, and resumes from its disk", async (context) => {
  const s3 = await startMemoryS3();
  context.after(() => s3.close());
  const cwd = writeApplication(MAIN.replace("const exitedAt", `await once(process.stdin, "data"); $&`));
  const last = await start(context, cwd, s3.url);
  last.child.stdin!.write("\n");
  await last.waitForOutput(/count 1/);
  s3.fault = "slow";
  await exit(context, last);
  assert.match(last.stderr, TOO_SLOW);
  assert.match(last.stderr, /A start with this data directory loses nothing\. So does a start on an empty disk/);
  s3.fault = undefined;
  const next = await start(context, cwd, s3.url);
  next.child.stdin!.write("\n");
  await next.waitForOutput(/count 2/);
});

test("a voter of a pair that exits says so, and does not seal", async (context) => {
  const s3 = await startMemoryS3();
  context.after(() => s3.close());
  await start(context, writeApplication("await Engine.open();"), s3.url);
  const second = await start(context, writeApplication(MAIN), s3.url, { D_ENGINE_NAME: "b" });
  await exit(context, second);
  assert.match(second.stderr, /^d-engine: this replica is exiting without handing over its vote/);
  assert.ok(![...s3.objects.keys()].some((name) => name.endsWith("_seal")));
});
