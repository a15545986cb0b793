import assert from "node:assert/strict";
import { test } from "node:test";
import { waitForQueueLength, whenAborted } from "../../../client/test/wait-helpers.ts";
import { until } from "../../../host/test/until.ts";
import { Engine } from "../../../index.ts";
import { serve } from "../../../server/index.ts";
import { EXIT } from "../../../cli/exit.ts";
import { run } from "../../../cli/test/run-cli.ts";
import { temporaryDirectory } from "../../../../test/support/temporary-directory.ts";

const SHARED_HOLDER = /locks\/x +lock +shared +\w+ +\d+ +\d+ s +1 +\d+ s +/;

test(
  "the CLI and the metrics show shared locks, semaphores, schedules and distributions",
  { timeout: 120_000 },
  async (context) => {
    const engine = await Engine.open({ dataDir: temporaryDirectory(), timeoutMs: 60_000 });
    const server = await serve(engine, { listen: "127.0.0.1:0" });
    context.after(() => server.close().then(() => engine.close()));
    const address = server.addresses[0]!;
    const expectOutput = async (words: string, text: RegExp, code: number = EXIT.ok): Promise<void> => {
      const result = await run([...words.split(" "), "--endpoints", address, "--timeout", "30s"]);
      assert.match(result.stdout + result.stderr, text);
      assert.equal(result.code, code);
    };
    const ttlMs = 600_000;
    const app = engine.namespace("app/");
    const exports = app.semaphore("exports", { permits: 2 });
    for (const owner of ["ann", "bob"]) {
      await engine.lock("locks/x", { mode: "shared", owner, leaseTtlMs: ttlMs });
      await exports.acquire({ owner, leaseTtlMs: ttlMs });
    }
    for (const waiter of [engine.lock("locks/x", { leaseTtlMs: ttlMs }), exports.acquire({ leaseTtlMs: ttlMs })])
      waiter.catch(() => {});
    await waitForQueueLength(engine, "locks/x", 3);
    await waitForQueueLength(app, exports.prefix.slice(0, -1), 3);
    const tenants = app.distribute("tenants", ["a", "b"], { owner: "cat", leaseTtlMs: ttlMs }, (_, { signal }) =>
      whenAborted(signal),
    );
    await until(() => tenants.owned.length === 2);

    await expectOutput(
      "lock-holder list",
      new RegExp(`^name.*\n${["ann", "bob"].map((owner) => `${SHARED_HOLDER.source}${owner}\n`).join("")}$`),
    );
    await expectOutput(
      "semaphore list --namespace app/",
      /^name.*\nexports +2 +\w+ +\d+ +\d+ s +1 +\d+ s +ann\nexports +2 +\w+ +\d+ +\d+ s +1 +\d+ s +bob\n$/,
    );
    await expectOutput("semaphore list", /^$/, EXIT.negative);
    await expectOutput("distribution add tenants c --namespace app/", /^item c added\n$/);
    await expectOutput("distribution remove tenants a --namespace app/", /^item a removed\n$/);
    await until(() => tenants.owned.join() === "b,c");
    await expectOutput("distribution list --namespace app/", /\ntenants +2 +0 +1 +0\n$/);
    await expectOutput("distribution get tenants --namespace app/", /\ncat +active +b c\n$/);
    await expectOutput("distribution add tenant c", /^item c added, but the distribution has no replicas/);
    await expectOutput("distribution get a/b", /must not contain a slash/, EXIT.usage);

    await expectOutput("lock-holder release locks/x --fencing-token 1", /has no such holder/, EXIT.negative);
    await expectOutput("lock-holder release locks/x", /^releasing lock locks\/x\n$/);
    await expectOutput("lock-holder list locks/", /\(releasing\)/);
    engine.schedule("jobs/report", "0 0 1 1 *", { onError: () => {} }, () => Promise.reject(new Error("no printer")));
    await until(async () => (await engine.inspect.listSchedules()).schedules.length === 1);
    await expectOutput("schedule run jobs/report", /^schedule jobs\/report triggered\n$/);
    await until(async () => (await engine.inspect.listSchedules()).schedules[0]!.consecutiveFailures === 1);
    await expectOutput("schedule pause jobs/report", /paused/);
    await expectOutput("schedule list", /\njobs\/report +0 0 1 1 \* UTC +paused +1 +failed, \d+ s ago +\d+ s ago: no printer\n$/);
    await expectOutput("schedule list-runs jobs/report", /Z \(manual\) +failed +[\d.]+ s +\S+ +no printer\n$/);
    await expectOutput("schedule resume jobs/report -o json", /^\{"name":"jobs\/report","status":"resumed"\}\n$/);
    await expectOutput("schedule pause typo", /schedule "typo" not found/, EXIT.negative);

    const scrape = async (): Promise<string> => (await fetch(`http://${address}/metrics`)).text();
    const metrics = await scrape();
    for (const line of [
      'd_engine_tasks_failing{kind="schedule"} 1',
      'd_engine_task_runs_total{name="jobs/report",kind="schedule",outcome="failed"} 1',
      'd_engine_task_consecutive_failures{name="jobs/report",kind="schedule"} 1',
      'd_engine_lock_holders{kind="semaphore"} 2',
      'd_engine_lock_waiters{kind="lock"} 1',
      'd_engine_lock_wait_seconds_count{kind="semaphore"} 2',
      'd_engine_semaphore_local_permits{semaphore="exports"} 2',
      'd_engine_semaphore_local_waiters{semaphore="exports"} 1',
      'd_engine_distribution_items{distribution="tenants"} 2',
      'd_engine_distribution_unowned_items{distribution="tenants"} 0',
      'd_engine_distribution_acquisitions_total{distribution="tenants"} 3',
    ])
      assert.ok(metrics.includes(`\n${line}\n`), line);
    await engine.auth.addUser({ name: "root", roles: ["root"] });
    await engine.auth.enable();
    assert.doesNotMatch(await scrape(), /"exports"|"tenants"|"jobs\/report"/, "unauthenticated clients do not learn the names");
  },
);
