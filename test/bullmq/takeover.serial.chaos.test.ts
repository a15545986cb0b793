/** @guarantee jobs */
/** How soon the job of a BullMQ worker with default options starts elsewhere after its process has ended. */
import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { unlessShort } from "../support/depth.ts";
import { Applications, byRole, type Application, type Role } from "./applications.ts";

const TAKEOVER_MS_MAX = 1_500;
/** BullMQ's `lockDuration` and `stalledInterval`, for which a job waits on Redis. */
const REDIS_TAKEOVER_MS = 60_000;
/** A stall of the machine can spoil a sample, but a job that waits for a TTL spoils all. */
const SAMPLES_MAX = 3;

/** Starts the process that is going to end, and its successor. */
type Setup = (applications: Applications) => Promise<readonly [Application, Application]>;
type Ending = (holder: Application) => Promise<unknown>;

const attached: Setup = async (applications) => {
  const host = await applications.start({ dataDir: applications.directory });
  return [await applications.start({ dataDir: applications.directory }), host];
};
const replica =
  (role: Role): Setup =>
  async (applications) =>
    byRole(await applications.startPair(), role);

const exit: Ending = (holder) => assert.rejects(holder.request({ kind: "exit" }), { code: "GONE" });
const kill: Ending = (holder) => holder.kill();

async function sample(context: TestContext, setup: Setup, end: Ending): Promise<number> {
  const applications = new Applications(context);
  const [holder, successor] = await setup(applications);
  const held = holder.request({ kind: "hold" });
  await holder.request({ kind: "work" });
  await holder.request({ kind: "addOne", id: "job" });
  await held;
  const resumed = successor.request({ kind: "hold" }).then((id) => ({ id, at: performance.now() }));
  await successor.request({ kind: "work" });
  const endedAt = performance.now();
  const [{ id, at }] = await Promise.all([resumed, end(holder)]);
  assert.equal(id, "job");
  assert.ok(at > endedAt, "the job has one worker at a time");
  await applications.close();
  return Math.round(at - endedAt);
}

type Case = readonly [event: string, setup: Setup, end: Ending, limitMs: number];

const CASES: readonly Case[] = [
  ["an attached process is killed", attached, kill, TAKEOVER_MS_MAX],
  ["the leader of a pair calls process.exit()", replica("leader"), exit, TAKEOVER_MS_MAX],
  ...unlessShort<Case>([
    ["an attached process calls process.exit()", attached, exit, TAKEOVER_MS_MAX],
    ["the follower of a pair calls process.exit()", replica("follower"), exit, TAKEOVER_MS_MAX],
    ["the leader of a pair is killed", replica("leader"), kill, REDIS_TAKEOVER_MS],
    ["the follower of a pair is killed", replica("follower"), kill, REDIS_TAKEOVER_MS],
  ]),
];

for (const [event, setup, end, limitMs] of CASES) {
  test(`a job starts elsewhere within ${limitMs / 1_000} s after ${event}`, { timeout: 300_000 }, async (context) => {
    const samplesMs: number[] = [];
    while (samplesMs.length < SAMPLES_MAX && Math.min(...samplesMs) > limitMs) samplesMs.push(await sample(context, setup, end));
    context.diagnostic(`${samplesMs.join(", ")} ms`);
    assert.ok(Math.min(...samplesMs) <= limitMs, `it took ${samplesMs.join(", ")} ms`);
  });
}
