/** @guarantee discovery */
/** Exits in other roles, setups and moments. They have three seconds, so these tests depend on real time. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { until } from "../../src/host/test/until.ts";
import { WITHOUT_POSTGRES } from "../support/postgres.ts";
import { assertSealed, createFileStore, ENDINGS, ExitingProcess } from "./exiting-process.ts";
import {
  AFTER_FIRST_MINUTE,
  startPostgres,
  startS3,
  listGenerations,
  replicaVariables,
  startReplica,
} from "./exiting-process.ts";
import { startApplication, writeApplication } from "./stop-signals.ts";

/** The lock would otherwise keep the process alive. */
const LOCK = `void (await engine.unref().lock("lock", { timeoutMs: 5_000, leaseTtlMs: 60_000 }))`;
const WITH_POSTGRES = { skip: WITHOUT_POSTGRES };

test("an exit seals with two engines in the process, and with a ledger apart from the backup", async (context) => {
  const { url } = await startS3(context);
  const backup = { D_ENGINE_BACKUP_URL: createFileStore() };
  const last = await startReplica(context, url, backup);
  await last.run(`(await Engine.open()).increment("count")`);
  await last.exit();
  await assertSealed(context, url, 1, backup);
});

test("a learner, a follower and a leader that exit leave their cluster without a tiebreak", WITH_POSTGRES, async (context) => {
  const url = await startPostgres(context);
  const leader = await startReplica(context, url);
  const follower = await startReplica(context, url);
  await (await startReplica(context, url, {}, `role: "learner"`)).exit();
  await follower.exit(ENDINGS["an uncaught exception"]);
  await until(async () => (await leader.roles()) === "voter");
  const next = await startReplica(context, url);
  await leader.run(LOCK);
  await leader.exit();
  await next.run(LOCK);
  await until(async () => (await next.roles()) === "voter");
  assert.doesNotMatch(leader.program.stdout + next.program.stdout, /broken the tie|unreachable (?:voter|learner)/);
});

test(
  "with the application's pool, an exit hands over the vote, and the last says why it cannot seal",
  WITH_POSTGRES,
  async (context) => {
    const url = await startPostgres(context);
    const pool = `new (await import("pg")).default.Pool({ connectionString: process.env.D_ENGINE_DISCOVERY })`;
    const options = `discovery: ${pool}, backup: { store: ${pool} }`;
    const [first, last] = [await startReplica(context, url, {}, options), await startReplica(context, url, {}, options)];
    await first.exit();
    await until(async () => (await last.roles()) === "voter");
    await last.exit(
      ENDINGS["an empty event loop"],
      /^d-engine: the last replica .*only on the application's thread.*empty disk/m,
    );
  },
);

test("without a backup, an exit hands over the vote", async (context) => {
  const [url, noBackup] = [createFileStore(), { D_ENGINE_BACKUP_URL: "" }];
  const [first, last] = [await startReplica(context, url, noBackup), await startReplica(context, url, noBackup)];
  await first.exit(ENDINGS["an uncaught exception"]);
  await until(async () => (await last.roles()) === "voter");
  await last.exit(ENDINGS["an empty event loop"], /^d-engine: the last replica .*it has no backup/m);
});

test("an exit finishes the seal of a close() that it interrupts", async (context) => {
  const { url } = await startS3(context);
  let last = await startReplica(context, url);
  for (const delayMs of [0, 40, 100]) {
    const count = await last.count();
    await last.exit([`(engine.close(), await sleep(${delayMs}), process.exit(3))`, 3]);
    last = await assertSealed(context, url, count);
  }
});

test("an exit during Engine.open seals the cluster that it has claimed", async (context) => {
  const onClaim = `
    const { existsSync } = await import("node:fs");
    const claim = new URL(process.env.D_ENGINE_DISCOVERY + "/discovery/generations/0000000001_claim");
    (function poll() { existsSync(claim) ? process.exit(3) : setImmediate(poll); })();
    await Engine.open();`;
  const onNode = `await Engine.open({ log: ({ message }) => message === "opened" && setImmediate(() => process.exit(3)) });`;
  for (const code of [onClaim, onNode]) {
    const url = createFileStore();
    const program = startApplication(context, writeApplication(code), { environment: await replicaVariables(url) });
    assert.equal(await program.exited, 3);
    assert.doesNotMatch(program.stdout + program.stderr, /^started|^d-engine:/m);
    assert.equal(listGenerations(url), "1_claim,1_seal");
  }
});

const HOST_SOCKET = `process.env.D_ENGINE_DATA_DIR + "/processes/node.sock"`;
const ATTACHED_DELAYS = {
  "with their host": "",
  "before they notice that their host has": `while (existsSync(${HOST_SOCKET})) block(2);`,
  "during their takeover": `while (engine.state.kind === "ready") await sleep(1); await sleep(30);`,
};
for (const [when, delay] of Object.entries(ATTACHED_DELAYS))
  test(`somebody seals if attached processes exit ${when}`, async (context) => {
    const url = createFileStore();
    const variables = await replicaVariables(url);
    const start = (): Promise<ExitingProcess> => ExitingProcess.start(context, variables, AFTER_FIRST_MINUTE);
    const host = await start();
    const attached = await Promise.all([start(), start()]);
    await Promise.all(attached.map((each) => each.count()));
    await Promise.all([host.exit(), ...attached.map((each) => each.exit([`(async () => { ${delay} process.exit(3); })()`, 3]))]);
    assert.equal(listGenerations(url), "1_claim,1_seal");
    await assertSealed(context, url, 2);
  });

test("a process that was blocked while the others exited and sealed continues from the seal", async (context) => {
  const url = createFileStore();
  const variables = await replicaVariables(url);
  const start = (): Promise<ExitingProcess> => ExitingProcess.start(context, variables);
  const [host, next, blocked] = [await start(), await start(), await start()];
  await blocked.count();
  blocked.program.child.kill("SIGSTOP");
  await host.exit();
  await next.count();
  await next.exit();
  blocked.program.child.kill("SIGCONT");
  await until(async () => listGenerations(url) === "1_claim,1_seal,2_claim");
  assert.equal(await blocked.count(), 3);
});
