/** @guarantee shared-directories */
/** Who leads and who takes over when processes stop, and what the calls of the others notice. */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { test } from "node:test";
import { until } from "../../src/host/test/until.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { createFileStore, ExitingProcess, listGenerations, replicaVariables, startReplica } from "./exiting-process.ts";
import { lockOnThisHost } from "../../src/storage/data-directory-lock.ts";
import { createNodeRandom } from "../../src/host/node-random.ts";

const SIGNALS = { skip: process.platform === "win32" && "Windows has no signals" };
const IN_PID_NAMESPACE = ["unshare", "--pid", "--fork", "--kill-child", "--mount-proc"];
const HAS_NAMESPACES = process.platform === "linux" && spawnSync("env", [...IN_PID_NAMESPACE, "true"]).status === 0;

/** Sends a stop signal that the application handles by doing nothing. */
async function signal(target: ExitingProcess): Promise<void> {
  await target.run(`new Promise((resolve) => process.on("SIGTERM", resolve).kill(process.pid))`);
}

test("a signaled leader moves the leadership, but not to a signaled replica, and both keep serving", SIGNALS, async (context) => {
  const url = createFileStore();
  const first = await startReplica(context, url, {}, "handleSignals: true");
  const second = await startReplica(context, url, {}, "handleSignals: true");
  await signal(first);
  await until(async () => (await first.count()) > 0 && (await second.run("engine.isLeader()")));
  const term = await second.run("engine.leader().term");
  await signal(second);
  for (const endsAt = performance.now() + 1_500; performance.now() < endsAt;) await Promise.all([first.count(), second.count()]);
  assert.equal(await second.run("engine.leader().term"), term);
  assert.equal(await first.roles(), "voter,voter");
  assert.equal(listGenerations(url), "1_claim");
});

test("a signaled process is the last choice for a takeover", SIGNALS, async (context) => {
  const variables = { D_ENGINE_DATA_DIR: temporaryDirectory() };
  const start = (): Promise<ExitingProcess> => ExitingProcess.start(context, variables, "handleSignals: true");
  const [host, signaled, other] = [await start(), await start(), await start()];
  await signal(signaled);
  await signaled.count();
  await other.count();
  await host.exit();
  assert.equal(await signaled.count(), 3);
  assert.ok(await other.runsNode());
  await other.exit();
  assert.equal(await signaled.count(), 4);
});

test("calls outlast a slow takeover, which is reported, unless they have a timeout of their own", SIGNALS, async (context) => {
  const variables = { D_ENGINE_DATA_DIR: temporaryDirectory() };
  const host = await ExitingProcess.start(context, variables);
  const live = await ExitingProcess.start(context, variables);
  await live.count();
  // This test stands in for a process that wins the election, and is then blocked.
  live.program.child.kill("SIGSTOP");
  host.program.child.kill("SIGKILL");
  await host.program.exited;
  const election = await lockOnThisHost(`${variables.D_ENGINE_DATA_DIR}/processes`, createNodeRandom());
  context.after(() => election.release());
  live.program.child.kill("SIGCONT");
  const calls = `Promise.all([
    engine.increment("count"), engine.get("count"), engine.queue("q").add(1), engine.cache("c").set("k", 1),
    engine.cache("c").get("k"), engine.cache("c").getOrLoad("l", () => 1), engine.update("u", () => "v"), engine.withLock("l", () => {}),
    engine.register("r", ""), engine.cache("d").clear(), engine.rateLimiter("r", { max: 9, windowMs: 1_000 }).consume("k"),
    sleep(500).then(() => engine.channel("c").publish(1)),
  ].map((call, i) => call.then(() => [], (error) => [i + " " + error.message])))`;
  const early = live.run<string[][]>(calls);
  await live.program.waitForOutput(/the takeover of .* is slow/);
  const late = live.run<string[][]>(calls);
  for (const timeoutMs of [100, 2_500, 5_000])
    assert.match(
      await live.run(`engine.get("count", { timeoutMs: ${timeoutMs} }).catch(({ code }) => code)`),
      /UNAVAILABLE|TIMEOUT/,
    );
  election.release();
  assert.deepEqual([await early, await late].flat(2), []);
  assert.equal(await live.count(), 4);
});

test(
  "a host leaves its member to a process with the same PID in another container",
  { skip: !HAS_NAMESPACES && "cannot create a PID namespace" },
  async (context) => {
    const url = createFileStore();
    const variables = await replicaVariables(url);
    const start = (): Promise<ExitingProcess> => ExitingProcess.start(context, variables, "", IN_PID_NAMESPACE);
    const [host, attached] = [await start(), await start()];
    assert.equal(await host.run("process.pid"), await attached.run("process.pid"));
    await host.exit();
    assert.equal(await attached.count(), 1);
    assert.equal(listGenerations(url), "1_claim");
  },
);
