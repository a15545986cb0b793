/** @guarantee jobs */
/** Runs the same small applications on Redis and on d-engine, with real time and running workers. */
import assert from "node:assert/strict";
import path from "node:path";
import { test, type TestContext } from "node:test";
import { isDeepStrictEqual } from "node:util";
import { createRedisBackend, type BackendFactory } from "bullmq";
import { createBackendFactory } from "d-engine/bullmq";
import { startRedis } from "../../bench/harness/redis.ts";
import { unlessShort } from "../support/depth.ts";
import { readText } from "../support/paths.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { ARGUMENT_SCENARIOS } from "./argument-scenarios.ts";
import { CONCURRENT_SCENARIOS } from "./concurrent-scenarios.ts";
import { DIFFERENCES, LIMITS } from "./known-differences.ts";
import { ROLES } from "./roles.ts";
import { ScenarioApp, type Scenario } from "./scenario.ts";

const OPTIONS = { skip: process.env["REDIS_SERVER"] === undefined && "run scripts/install-peers.sh redis", timeout: 600_000 };

let queues = 0;

async function openBackends(context: TestContext, role: string, mutate = (factory: BackendFactory) => factory) {
  const server = await startRedis(temporaryDirectory() + path.sep, "none");
  context.after(() => server.close());
  const warnings: string[] = [];
  const factory = mutate(createBackendFactory(await ROLES[role]!(context, ({ message }) => void warnings.push(message))));
  const connection = { host: "127.0.0.1", port: server.port };
  const runOurs = (scenario: Scenario) => new ScenarioApp(`q${++queues}`, { connection, factory }).run(scenario);
  const runBoth = (scenario: Scenario) =>
    Promise.all([runOurs(scenario), new ScenarioApp(`q${queues}`, { connection, factory: createRedisBackend }).run(scenario)]);
  return { warnings, runOurs, runBoth };
}

for (const role of ["an owner", ...unlessShort(["an attached process", "a follower"])]) {
  test(`concurrent calls have the same outcomes as on Redis, on ${role}`, OPTIONS, async (context) => {
    const { runBoth } = await openBackends(context, role);
    for (const [name, scenario] of Object.entries(CONCURRENT_SCENARIOS)) {
      const [ours, { result }] = await runBoth(scenario);
      assert.deepEqual({ [name]: ours }, { [name]: { result } });
    }
  });

  test(`the arguments that Redis accepts have the same outcomes, on ${role}`, OPTIONS, async (context) => {
    const { runBoth } = await openBackends(context, role);
    const differences: string[] = [];
    const rejected: string[] = [];
    const show = (outcome: object): string => JSON.stringify(outcome).replace(/(..)\1{20,}/g, "$1...");
    for (const [name, scenario] of ARGUMENT_SCENARIOS) {
      const [ours, redis] = await runBoth(scenario);
      if (redis.error !== undefined) rejected.push(name);
      else if (!isDeepStrictEqual(ours, redis)) differences.push(`${name}: ${show(redis)} on Redis, but ${show(ours)}`);
    }
    context.diagnostic(`Redis rejects ${rejected.join("; ")}`);
    assert.ok(differences.length === 0, differences.join("\n"));
    assert.ok(rejected.length < ARGUMENT_SCENARIOS.length / 5);
  });

  test(`the limits and the known differences are as the guide says, on ${role}`, OPTIONS, async (context) => {
    const { runBoth, runOurs, warnings } = await openBackends(context, role);
    for (const [name, { sizes, use, beyond }] of Object.entries(LIMITS)) {
      const [ours, { result }] = await runBoth((app) => use(app, sizes[0]));
      assert.deepEqual({ [name]: ours }, { [name]: { result } });
      warnings.length = 0;
      assert.match(JSON.stringify([await runOurs((app) => use(app, sizes[1])), warnings]), beyond);
    }
    for (const [sentence, scenario] of Object.entries(DIFFERENCES)) assert.notDeepEqual(...(await runBoth(scenario)), sentence);
  });
}

test("a backend whose removals do not keep their turn is detected", OPTIONS, async (context) => {
  const { runBoth } = await openBackends(context, "an owner", (factory) => (...args) => {
    const other = factory(...args);
    return Object.assign(factory(...args), { remove: other.remove.bind(other) });
  });
  assert.notDeepEqual(...(await runBoth(CONCURRENT_SCENARIOS["unawaited writes"]!)));
});

test("the guide lists exactly the limits and the differences that the scenarios show", () => {
  const sections = readText("docs/bullmq.md").split(/^#+ /m);
  const find = (title: string, item: RegExp): string[] =>
    Array.from(sections.find((section) => section.startsWith(`${title}\n`))!.matchAll(item), ([, text]) => text!);
  const plain = (sentences: readonly string[]): string[] => sentences.map((each) => each.replaceAll("`", "")).toSorted();
  assert.deepEqual(find("Limits", /^\| (an?\b.*?|one .*?) \|/gm), Object.keys(LIMITS));
  assert.deepEqual(plain(find("Differences", /^\* (.*)\.$/gm)), plain(Object.keys(DIFFERENCES)));
});
