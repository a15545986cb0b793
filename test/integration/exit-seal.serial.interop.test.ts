/** @guarantee discovery */
/** Processes that exit without close(). They have three seconds, so these tests depend on real time. */
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import path from "node:path";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Engine } from "d-engine";
import { freePorts } from "../../src/host/network/node-free-ports.ts";
import { WITHOUT_POSTGRES } from "../support/postgres.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { assertSealed, createFileStore, ENDINGS, ExitingProcess } from "./exiting-process.ts";
import { AFTER_FIRST_MINUTE, startPostgres, startS3, replicaVariables, startReplica } from "./exiting-process.ts";
import { firstIfShort } from "../support/depth.ts";

/** The lock would otherwise keep the process alive. */
const LOCK = `void (await engine.unref().lock("lock", { timeoutMs: 5_000, leaseTtlMs: 60_000 }))`;
const WITH_POSTGRES = { skip: WITHOUT_POSTGRES };

test("on every kind of exit, the last replica releases its locks and seals", async (context) => {
  const { url } = await startS3(context);
  let last = await startReplica(context, url);
  for (const ending of Object.values(ENDINGS)) {
    await last.run(LOCK);
    const count = await last.count();
    await last.exit(ending);
    last = await assertSealed(context, url, count);
  }
});

for (const [when, options] of firstIfShort([
  ["in", ""],
  ["after", AFTER_FIRST_MINUTE],
] as const))
  test(`one of two replicas that exit at once seals, ${when} the first minute`, WITH_POSTGRES, async (context) => {
    for (const url of [await startPostgres(context), (await startS3(context)).url]) {
      const pair = [await startReplica(context, url, {}, options), await startReplica(context, url, {}, options)];
      await Promise.all(pair.map((replica) => replica.count()));
      await Promise.all(pair.map((replica) => replica.exit()));
      await assertSealed(context, url, 2);
    }
  });

/** @guarantee host-isolation */
test("a replica that exits unsealed says what the next start needs, and resumes from its disk", async (context) => {
  const s3 = await startS3(context);
  const variables = await replicaVariables(s3.url);
  const last = await ExitingProcess.start(context, variables);
  await last.count();
  s3.fault = "slow";
  await last.waitUntilLeaseLapses();
  // The requests that hang must not keep it alive.
  await last.exit(
    ENDINGS["an empty event loop"],
    /A start with this data directory loses nothing\. So does a start on an empty disk/,
  );
  s3.fault = undefined;
  assert.equal(await (await ExitingProcess.start(context, variables)).count(), 2);
});

test("without discovery, an exit flushes the backup and the audit log", WITH_POSTGRES, async (context) => {
  for (const url of [createFileStore(), await startPostgres(context)]) {
    const audit = path.join(temporaryDirectory(), "audit.log");
    const variables = { D_ENGINE_DATA_DIR: temporaryDirectory(), D_ENGINE_BACKUP_URL: url };
    const writer = await ExitingProcess.start(context, variables, `audit: { to: ${JSON.stringify(audit)} }`);
    await writer.exit([
      `(async () => { for (let i = 1; i <= 50; i++) await engine.auth.addRole({ name: "r" + i }); await engine.put("k", "50"); process.exit(3); })()`,
      3,
    ]);
    assert.equal(readFileSync(audit, "utf8").match(/"r\d+".*\}\n/g)?.length, 50);
    const dataDir = temporaryDirectory();
    await Engine.restore({ from: { url }, dataDir });
    await using restored = await Engine.open({ dataDir });
    assert.equal((await restored.get("k"))?.text(), "50");
  }
});

test("the leader of a static cluster transfers the leadership as it exits", async (context) => {
  const addresses = (await freePorts(2)).map((port) => `127.0.0.1:${port}`);
  const bootstrap = JSON.stringify({ n0: addresses[0], n1: addresses[1] });
  const start = (listen: string, i: number): Promise<ExitingProcess> =>
    ExitingProcess.start(
      context,
      { D_ENGINE_DATA_DIR: temporaryDirectory() },
      `name: "n${i}", peer: { listen: "${listen}" }, bootstrap: ${bootstrap}`,
    );
  const pair = await Promise.all(addresses.map(start));
  await Promise.all(pair.map((member) => member.waitUntilHealthy()));
  const [leader, follower] = (await pair[0]!.run("engine.isLeader()")) ? pair : pair.toReversed();
  const term = await leader!.run<number>("engine.leader().term");
  await leader!.exit();
  // One of two voters cannot win a pre-vote, so only a transfer raises its term.
  await follower!.program.waitForOutput(new RegExp(`"term":${term + 1}`), 10_000);
});

test("of two exiting processes, one seals although their node is stalled when the attached one goes", async (context) => {
  const url = createFileStore();
  const variables = await replicaVariables(url);
  const owner = await ExitingProcess.start(context, variables, AFTER_FIRST_MINUTE);
  const attached = await ExitingProcess.start(context, variables, AFTER_FIRST_MINUTE);
  const count = await attached.count();
  owner.send(`(writeSync(1, "exiting\\n"), process.exit(0))`);
  await owner.program.waitForOutput(/^exiting/m);
  owner.program.child.kill("SIGSTOP");
  await attached.exit();
  // By then the owner has waited as long as it does for processes that exit with it.
  await sleep(500);
  owner.program.child.kill("SIGCONT");
  await owner.program.exited;
  await assertSealed(context, url, count);
});
