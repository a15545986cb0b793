/** Edits an application under each tool that restarts it, with the tool's defaults, while a job is running. */
import assert from "node:assert/strict";
import { readFileSync, rmSync, writeFileSync } from "node:fs";
import path from "node:path";
import { test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { CliProcess } from "../../src/cli/test/processes.ts";
import { freePorts } from "../../src/host/network/node-free-ports.ts";
import { until } from "../../src/host/test/until.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { install, write } from "../support/toolchain.ts";

const RESTART_MS_MAX = 2_000;
/** Long enough for a watcher to settle, or to restart once more. */
const QUIET_MS = 1_500;
const EDITS = 3;
// Nest's CLI needs the compiler's JavaScript API, and so TypeScript 6.
const TOOLS = install([
  ...["nodemon@3.1.15", "pm2@7.1.5", "tsx@4.23.18", "typescript@6.0.3", "@types/node@26.6.13", "@nestjs/cli@12.1.0"],
  ...["@nestjs/common@12.9.0", "@nestjs/core@12.9.0", "@nestjs/platform-express@12.9.0", "reflect-metadata@0.2.2", "rxjs@7.8.2"],
]);
const OPTIONS = { skip: TOOLS === undefined && "the tools cannot be installed from npm here", timeout: 300_000 };

/** The job ignores its signal, and fails for good if a restart uses an attempt or a stall. */
const prelude = (edit: number): string => `
import { appendFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { Engine } from "d-engine";
const record = (event = "") => appendFileSync(String(process.env.EVENTS), event + " ${edit}\\n");
const runJob = async () => {
  record("running");
  await sleep(Number(process.env.JOB_MS));
  record("finished");
};
const jobOptions = { id: "a", maxAttempts: 1, maxStalls: 0 };
record("started");`;

const plainApplication = (edit: number): string => `${prelude(edit)}
import { createServer } from "node:http";
const engine = await Engine.open({ handleSignals: true });
const server = createServer().listen(Number(process.env.PORT), () => record("ready"));
engine.onShutdown(server);
engine.queue("mail").work(runJob);
if (${edit} === 0) await engine.queue("mail").add("", jobOptions);`;

const nestApplication = (edit: number): string => `${prelude(edit)}
import { Injectable, Module } from "@nestjs/common";
import { NestFactory } from "@nestjs/core";
import { D_ENGINE, DEngineModule, QueueProcessor } from "d-engine/nestjs";
@Injectable()
class MailJobs {
  @QueueProcessor("mail")
  send() { return runJob(); }
}
const engineModule = DEngineModule.forRoot({ open: () => Engine.open({ handleSignals: true }), queues: { mail: {} } });
@Module({ imports: [engineModule], providers: [MailJobs] })
class AppModule {}
const app = await NestFactory.create(AppModule, { abortOnError: false });
app.enableShutdownHooks();
await app.listen(Number(process.env.PORT));
record("ready");
if (Number(${edit}) === 0) await app.get<Engine>(D_ENGINE).queue("mail").add("", jobOptions);`;

const NEST_FILES = {
  "nest-cli.json": JSON.stringify({ sourceRoot: "src", compilerOptions: { deleteOutDir: true } }),
  "tsconfig.json": JSON.stringify({
    compilerOptions: {
      ...{ module: "nodenext", target: "esnext", rootDir: "src", outDir: "dist", types: ["node"], skipLibCheck: true },
      ...{ experimentalDecorators: true, emitDecoratorMetadata: true },
    },
  }),
};

interface Setup {
  readonly file: string;
  readonly source?: (edit: number) => string;
  readonly environment?: Readonly<Record<string, string>>;
  readonly maxRestartMs?: number;
}

async function start(context: TestContext, command: string, { file, source = plainApplication, ...setup }: Setup) {
  // A subdirectory finds the installed packages.
  const cwd = path.join(TOOLS!, "project");
  const state = temporaryDirectory();
  const log = path.join(state, "events");
  const environment = {
    PATH: [path.dirname(process.execPath), path.join(TOOLS!, "node_modules", ".bin"), process.env["PATH"]].join(path.delimiter),
    PM2_HOME: path.join(state, "pm2"),
    EVENTS: log,
    PORT: String((await freePorts(1))[0]),
    JOB_MS: "600000",
    ...setup.environment,
  };
  const run = (line: string): CliProcess =>
    new CliProcess(context, [], { command: line.split(" "), cwd, environment, isGroupLeader: true });
  const edit = (number: number): void => writeFileSync(path.join(cwd, file), source(number));
  const events = (): readonly string[] => readFileSync(log, "utf8").split("\n");
  rmSync(cwd, { recursive: true, force: true });
  // The lockfile makes it a project of its own, with its own default store.
  write(cwd, { "package.json": '{ "type": "module" }', "package-lock.json": "{}", ...NEST_FILES, [file]: source(0) });
  writeFileSync(log, "");
  if (command.startsWith("pm2")) context.after(() => run("pm2 kill").exited);
  const tool = run(command);
  const waitFor = (event: string): Promise<unknown> =>
    until(() => sleep(10).then(() => events().includes(event)), 60_000).catch(() =>
      assert.fail(`no "${event}" in ${events().join()}\n${tool.stdout}${tool.stderr}`),
    );
  return { tool, run, edit, events, waitFor };
}

for (const [command, setup] of Object.entries<Setup>({
  "node --watch server.js": { file: "server.js" },
  "nodemon server.js": { file: "server.js" },
  // This is no tool's default, and nodemon must start tsx too. It must only not wait for the job's grace period or lease.
  "nodemon --exec tsx server.ts": { file: "server.ts", environment: { D_ENGINE_DATA_DIR: "data" }, maxRestartMs: 4_000 },
  "pm2 start server.js --watch": { file: "server.js" },
  "tsx watch server.ts": { file: "server.ts" },
  "nest start --watch": { file: "src/main.ts", source: nestApplication },
})) {
  const { maxRestartMs = RESTART_MS_MAX } = setup;
  test(
    `${command} restarts once per edit, within ${maxRestartMs / 1_000} seconds, and the job continues`,
    OPTIONS,
    async (context) => {
      const { edit, events, waitFor } = await start(context, command, setup);
      await waitFor("running 0");
      const restartsMs: number[] = [];
      for (let number = 1; number <= EDITS; number++) {
        await sleep(QUIET_MS);
        const editedAt = performance.now();
        edit(number);
        await Promise.all([waitFor(`ready ${number}`), waitFor(`running ${number}`)]);
        restartsMs.push(Math.round(performance.now() - editedAt));
      }
      await sleep(QUIET_MS);
      context.diagnostic(`from an edit until the job runs again: ${restartsMs.join(", ")} ms`);
      assert.equal(events().filter((event) => event.startsWith("started")).length, 1 + EDITS, events().join());
      assert.ok(Math.max(...restartsMs) < maxRestartMs, restartsMs.join());
    },
  );
}

test("without watching, or in production, the same tools leave a job its grace period", OPTIONS, async (context) => {
  const JOB_MS = "1200";
  for (const [command, NODE_ENV] of [
    ["tsx server.js", "development"],
    ["pm2 start server.js", "development"],
    ["pm2 start server.js --watch --kill-timeout 15000", "development"],
    ["tsx watch server.js", "production"],
    ["nodemon server.js", "production"],
  ] as const) {
    await context.test(`${command} in ${NODE_ENV}`, async (subtest) => {
      const { tool, run, edit, waitFor } = await start(subtest, command, {
        file: "server.js",
        environment: { JOB_MS, NODE_ENV, D_ENGINE_DATA_DIR: ".d-engine-data" },
      });
      await waitFor("running 0");
      if (/watch|nodemon/.test(command)) edit(1);
      else if (command.startsWith("pm2")) run("pm2 stop all");
      else tool.child.kill("SIGTERM");
      await waitFor("finished 0");
    });
  }
});

test("pm2 --watch with a visible data directory gets a warning that says what to do", OPTIONS, async (context) => {
  const environment = { D_ENGINE_DATA_DIR: "data" };
  const { tool } = await start(context, "pm2 start server.js --watch --no-daemon", { file: "server.js", environment });
  await tool.waitForOutput(/pm2 restarts this process after every write to .*data.* add it to ignore_watch/);
});
