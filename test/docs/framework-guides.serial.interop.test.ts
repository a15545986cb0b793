/** @guarantee discovery */
/** The guides to Express, Fastify and NestJS as they are written, on PostgreSQL. nextjs.interop.test.ts has the fourth. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { writeApplication } from "../integration/stop-signals.ts";
import { readText } from "../support/paths.ts";
import { findPeer, PostgresServer, WITHOUT_POSTGRES } from "../support/postgres.ts";
import {
  assertStopsAndResumes,
  GUIDE_PRELUDE,
  readExamples,
  readGenerations,
  startOnEmptyDisk,
  type GuideApplication,
} from "./framework-guides.ts";
import { slowTest } from "../support/depth.ts";

const LIBRARIES = findPeer("SHUTDOWN_LIBRARIES", "shutdown");
const OPTIONS = { skip: WITHOUT_POSTGRES || (LIBRARIES === undefined && "run scripts/install-peers.sh shutdown") };
const REQUIRE = `const library = process.getBuiltinModule("node:module").createRequire(${JSON.stringify(`${LIBRARIES}/`)});`;

let server: PostgresServer | undefined;
let applications = 0;
before(async () => OPTIONS.skip || (server = await PostgresServer.start()));
after(() => server?.close());

function writeGuide(guide: string, edit = (code: string): string => code): GuideApplication {
  const cwd = writeApplication(edit(readExamples(guide)[0]!), GUIDE_PRELUDE + REQUIRE);
  return { cwd, args: ["main.js"], url: `${server!.url}?prefix=${++applications}` };
}

test(
  "the guide to Express finishes a request and a job, ends its pool and seals, beside signal-exit",
  OPTIONS,
  async (context) => {
    const application = writeGuide("Express", (code) => `${code} library("signal-exit").onExit(() => console.log("exit hook"));`);
    assert.match((await assertStopsAndResumes(context, application)).stdout, /sent ann\npool ended true\nexit hook/);
  },
);

test(
  "with close-with-grace, the guide to Express finishes a request and a job, ends its pool and seals",
  OPTIONS,
  async (context) => {
    const [, handler] = /^```js\n([^]*?)^```$/m.exec(readText("docs/frameworks.md"))!;
    const setup = `const closeWithGrace = (close) => library("close-with-grace")({ delay: 60_000 }, close);`;
    const application = writeGuide("Express", (code) => code.replaceAll(/^engine\.onShutdown.*/gm, "") + setup + handler);
    assert.match((await assertStopsAndResumes(context, application)).stdout, /sent ann\n[^]*pool ended true/);
  },
);

test("the guide to Fastify finishes a request and a job, and seals", OPTIONS, async (context) => {
  await assertStopsAndResumes(context, writeGuide("Fastify"));
});

/** @guarantee host-isolation */
slowTest("beside close-with-grace, both its function and the seal finish", OPTIONS, async (context) => {
  const handler = `library("close-with-grace")(async () => {
    await app.close();
    await new Promise((resolve) => setTimeout(resolve, 300));
    console.log("flushed");
  });`;
  const application = writeGuide("Fastify", (code) => handler + code);
  assert.match((await assertStopsAndResumes(context, application)).stdout, /flushed/);
});

test("the guide to NestJS finishes a request, a job and its shutdown hooks, and seals", OPTIONS, async (context) => {
  const hook = `MailJobs.prototype.onApplicationShutdown = async () => {
    await new Promise((resolve) => setTimeout(resolve, 300));
    console.log("flushed", await app.get("d-engine:client").increment("stops"));
  };`;
  const application = writeGuide("NestJS", (code) => code.replace("const app =", `${hook} $&`));
  assert.match((await assertStopsAndResumes(context, { ...application, status: "SIGTERM" })).stdout, /flushed 1/);
});

slowTest("the guide to NestJS seals if a provider throws, also while the engine is still opening", OPTIONS, async (context) => {
  const provider = `{
    provide: "mailer",
    inject: process.env.IS_EARLY ? [] : ["d-engine:client"],
    async useFactory() {
      if (process.env.IS_EARLY) await new Promise((resolve) => process.stdin.once("data", resolve));
      throw new Error("a setting is missing");
    },
  }`;
  const application = writeGuide("NestJS", (code) => code.replace("providers: [", `$& ${provider},`));
  const { program: late } = await startOnEmptyDisk(context, application);
  assert.equal(await late.exited, 1);
  assert.deepEqual(await readGenerations(application.url), ["1_claim", "1_seal"], late.stderr);
  const { program: early } = await startOnEmptyDisk(context, application, { IS_EARLY: "1" });
  while (!(await readGenerations(application.url)).includes("2_claim")) assert.equal(early.child.exitCode, null, early.stderr);
  early.child.stdin!.write("\n");
  assert.equal(await early.exited, 1);
  assert.deepEqual(await readGenerations(application.url), ["1_claim", "1_seal", "2_claim", "2_seal"], early.stderr);
});
