/** An operator's tasks in a real browser, against real servers. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { buffer } from "node:stream/consumers";
import { test, type TestContext } from "node:test";
import { connect, type Client } from "d-engine";
import type { Locator } from "playwright-core";
import { startServer } from "../../src/cli/test/processes.ts";
import { until } from "../../src/host/test/until.ts";
import { fetchAuthToken, startWithUsers } from "../../src/server/test/http-users.ts";
import { Servers } from "../../src/server/test/servers.ts";
import { WITHOUT_BROWSER as skip } from "../support/browser.ts";
import { APPLICATIONS, openMemoryEngine } from "./applications.ts";
import { DashboardPage, PUBLIC_HOST } from "./dashboard-page.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

async function openServer(context: TestContext): Promise<readonly [DashboardPage, Client]> {
  context.after(() => client.close());
  const { address } = await startServer(context);
  const client = await connect({ endpoints: [address] });
  return [await DashboardPage.open(context, `http://${address}/`), client];
}

test("the page follows a failover, and reconnects to a member that restarts", { skip }, async (context) => {
  const backup = `file://${temporaryDirectory()}`;
  const flags = (): string[] => ["--slow-request", "100ms", "--peer-auto-tls", "--backup-url", backup];
  const servers = await Servers.start(context, "ours", 3, { flags, tls: "members" });
  const probe = await DashboardPage.open(context, `http://${servers.addresses[0]}/`);
  const leaderRow = /^n\dleader/;
  const leader = Number((await probe.row(leaderRow).innerText())[1]) - 1;
  await probe.page.close();
  const follower = (leader + 1) % 3;
  const onLeader = await DashboardPage.open(context, `http://${servers.addresses[leader]}/`);
  const onFollower = await DashboardPage.open(context, `http://${servers.addresses[follower]}/`);
  for (const dashboard of [onLeader, onFollower]) await dashboard.sees("3 of 3 members up");
  await onFollower.sees(/Restorable to revision \d/);
  await onFollower.sees(/in [\d,]+ days/);

  await servers.stop(leader, "SIGKILL");
  assert.ok((await fetch(`http://${servers.addresses[follower]}/kv/during/failover`, { method: "PUT", body: "1" })).ok);
  await onFollower.sees("unreachable", onFollower.row(new RegExp(`^n${leader + 1}`)));
  await onFollower.row(leaderRow).waitFor();
  await onFollower.sees("Degraded");
  await onFollower.audit("failover");
  await onLeader.sees(`Reconnecting to n${leader + 1}`);
  await onLeader.sees(`Open n${follower + 1}`);
  await onLeader.audit("disconnected");

  // Without a quorum, the last member still reports, and a write waits for a while and fails.
  await servers.stop((leader + 2) % 3, "SIGKILL");
  assert.ok(!(await fetch(`http://${servers.addresses[follower]}/kv/during/outage`, { method: "PUT", body: "1" })).ok);
  await onFollower.sees(/^No leader$/);
  await onFollower.audit("no-quorum");
  // With this uptime, it has samples that the restarted member will lack.
  await onFollower.sees(/^(?:(?:1[2-9]|[2-5]\d) s|\d+ min)$/);
  await onFollower.click("Live changes");
  await onFollower.sees(/leader|quorum/, onFollower.page.getByRole("alert").filter({ hasText: "Try again" }));
  await servers.start(leader);
  await onLeader.sees("2 of 3 members up");
  await onLeader.click("Slow requests");
  await onLeader.sees(`n${follower + 1}`, onLeader.row("during/outage"));
  await onLeader.audit("slow");
  await onLeader.go("slow?q=absent");
  await onLeader.sees("No matching requests");
  await onLeader.click("Cluster");
  await onLeader.sees(/The charts lack the requests/);
});

test("an edit never overwrites a concurrent change unasked, and can be reverted", { skip }, async (context) => {
  const [dashboard, client] = await openServer(context);
  const { page, dialog } = dashboard;
  const read = async (): Promise<unknown> => (await client.get("app/é"))?.text();
  const first = '{"id":12345678901234567890}';
  await dashboard.go("keys");
  await dashboard.click("New key");
  await dialog.getByLabel("Key").fill("app/é");
  await dialog.getByLabel("Value").fill(first);
  await dashboard.confirm("Save");
  for (const [format, text] of Object.entries({ YAML: "id: 12345678901234567890", Hex: "7b 22 69 64", Text: first })) {
    await dashboard.click(format);
    await dashboard.sees(text);
  }
  await dashboard.click("Edit");
  await dialog.getByLabel("Value").fill('{"id":"mine"}');
  await page.goBack();
  await page.goForward();
  await client.put("app/é", '{"id":"theirs"}');
  await dashboard.sees("theirs");
  await dashboard.click("Save");
  await dashboard.sees("theirs", dialog.locator("ins"));
  assert.equal(await read(), '{"id":"theirs"}');
  await dashboard.audit("conflict");
  await dashboard.confirm("Overwrite");
  await dashboard.sees("mine");
  await dashboard.click("Delete");
  await dashboard.confirm("Delete");
  await dashboard.click("its history");
  await page.getByRole("link", { name: "Revision 2" }).click();
  await dashboard.click("Revert to this version");
  await dashboard.confirm("Revert");
  assert.equal(await read(), first);

  await client.put(Uint8Array.of(98, 47, 255), Uint8Array.of(0, 1));
  await dashboard.go("keys");
  await page.reload();
  await dashboard.sees("b/");
  await page.getByRole("treeitem").first().press("End");
  await page.keyboard.press("ArrowRight");
  await dashboard.sees(String.raw`\xff`);
  for (const key of ["ArrowDown", "Enter"]) await page.keyboard.press(key);
  await dashboard.click("Edit");
  await dialog.getByLabel("Value, in hex").fill("00 fe");
  await dashboard.confirm("Save");
  assert.deepEqual([...(await client.get(Uint8Array.of(98, 47, 255)))!.value], [0, 254]);
});

test("a directory is exported, deleted, reverted and imported, each after a preview", { skip }, async (context) => {
  const [dashboard, client] = await openServer(context);
  const { page, dialog } = dashboard;
  const snapshot = (): Promise<Buffer> => buffer(client.export({ prefix: "data/" }));
  await Promise.all(
    Array.from({ length: 205 }, (_, at) => client.put(`data/${100 + at}`, `value ${at} `.repeat(at < 200 ? 1 : 30_000))),
  );
  await dashboard.go("keys?prefix=data/");
  await page.getByRole("treeitem", { name: "Show more" }).click();
  await dashboard.sees("304", page.getByRole("tree"));
  await dashboard.click("Export");
  const [download] = await Promise.all([page.waitForEvent("download"), dashboard.confirm("Download")]);
  const exported = await buffer(await download.createReadStream());
  assert.ok(exported.equals(await snapshot()));

  const before = new Date().toISOString();
  await dashboard.click("Delete all");
  await dashboard.sees("205 keys at revision");
  await client.put("data/late", "1");
  await dashboard.click("Delete 205 keys");
  await dashboard.sees("nothing was deleted");
  await dashboard.audit("bulk-delete");
  await dashboard.confirm("Delete 206 keys");
  await dashboard.sees("No keys here");

  await dashboard.click("Time travel");
  await dialog.getByLabel("Time or revision").fill(before);
  await dashboard.confirm("Browse");
  await dashboard.click("Revert to this revision");
  await dashboard.sees("value 0", dialog);
  assert.ok((await dialog.locator("ins").count()) < 10);
  await dashboard.confirm("Revert 205 keys");
  assert.ok(exported.equals(await snapshot()));

  await client.txn({ success: [{ delete: "data/304" }, { put: "data/100", value: "changed" }] });
  await dashboard.go("keys?rev=206");
  await dashboard.click("Revert to this revision");
  await dashboard.sees("changed", dialog.locator("del"));
  await dashboard.audit("revert");
  await dashboard.confirm("Cancel");
  await dashboard.click("Back to now");
  await dashboard.click("Import");
  await dialog.getByLabel("File").setInputFiles({ name: "data.jsonl", mimeType: "text/plain", buffer: exported });
  await dashboard.sees("Import 1 key");
  await dashboard.audit("import");
  assert.equal(await client.get("data/304"), undefined);
  await dialog.getByRole("checkbox").check();
  await dashboard.confirm("Import 2 keys");
  assert.ok(exported.equals(await snapshot()));
});

/** @guarantee dashboard */
test("locks, schedules and queues can be controlled, and their data is never markup", { skip }, async (context) => {
  const [dashboard, client] = await openServer(context);
  const markup = "<b>bold";
  const lock = await client.lock("locks/a", { owner: markup });
  void once(lock.signal, "abort").then(() => lock.close());
  const wasAborted = client.lock("locks/a", { owner: "next", timeoutMs: Infinity }).then(() => lock.signal.aborted);
  await dashboard.go("locks");
  await dashboard.sees("1 waiter");
  await dashboard.click("Force release", dashboard.row(markup));
  await dashboard.audit("force-release");
  await dashboard.confirm("Force release");
  assert.equal(await wasAborted, true);

  client.schedule("tasks/yearly", "0 0 29 2 *", { onError: () => {} }, () => Promise.reject(new Error(markup)));
  await dashboard.go("schedules");
  await dashboard.click("Run now");
  await dashboard.sees(markup, dashboard.row("failing"));
  await dashboard.click("Pause");
  await until(async () => (await client.inspect.listSchedules()).schedules[0]!.isPaused);
  await dashboard.click("Resume");
  await dashboard.sees("Resumed");
  await dashboard.click("Cluster");
  await dashboard.sees("The last run of tasks/yearly failed");

  const queue = client.namespace("team/").queue("mail");
  let runs = 0;
  queue.work(() => (++runs === 1 ? Promise.reject(new Error(markup)) : "sent"));
  const { id } = await queue.add(markup, { maxAttempts: 1 });
  await dashboard.go("queues?name=mail&namespace=team/&state=failed");
  await dashboard.sees(markup, dashboard.row(id));
  await dashboard.click("Pause");
  await dashboard.sees(/^paused$/);
  await dashboard.click("Retry all");
  await dashboard.confirm("Retry 1 job");
  await dashboard.sees("No failed jobs");
  assert.equal(runs, 1);
  await dashboard.click("Resume");
  assert.equal(await queue.waitForResult(id), "sent");

  await dashboard.go("changes?prefix=page/");
  await dashboard.sees("Waiting for changes");
  await client.put(`page/${markup}`, markup);
  await client.put("page/__d-engine/state", "1");
  await dashboard.sees("Hidden: 1 change");
  assert.equal(await dashboard.button("page/__d-engine/state").count(), 0);
  await dashboard.page.getByLabel("Show internal keys").check();
  await dashboard.sees("page/__d-engine/state");
  await dashboard.click(`page/${markup}`);
  await dashboard.sees(markup, dashboard.page.locator("ins"));
  assert.equal(await dashboard.page.locator("b").count(), 0);
  await assert.rejects(dashboard.page.evaluate("document.body.innerHTML = 'text'"), /TrustedHTML/);
});

test("a job is found, followed, canceled, retried and removed, with the keyboard", { skip }, async (context) => {
  const [dashboard, client] = await openServer(context);
  const { page } = dashboard;
  const queue = client.queue("exports");
  await queue.add({ customer: "Needle" }, { id: "report", delayMs: 3_600_000 });
  await queue.add("other", { delayMs: 3_600_000 });
  let report: ((progress: unknown) => Promise<void>) | undefined;
  queue.work(({ progress }, { signal, setProgress }) => {
    report = setProgress;
    return progress === undefined ? once(signal, "abort") : "report.csv";
  });
  const press = (name: string, scope?: Locator): Promise<void> => dashboard.button(name, scope).first().press("Enter");
  await dashboard.go("queues");
  await press("exports");
  await dashboard.sees('"other"');
  await page.keyboard.type("/needle\n");
  await page.getByText('"other"').waitFor({ state: "detached" });
  await press("report");
  await dashboard.sees('"Needle"');
  assert.equal(await page.evaluate("document.activeElement.tagName"), "MAIN");
  await press("Promote job");
  await until(() => report !== undefined);
  await report!({ done: 1, total: 4 });
  await dashboard.sees("25%");
  await report!({ percent: 60 });
  await dashboard.sees("60%");
  await press("Cancel job");
  await press("Cancel job", dashboard.dialog);
  await dashboard.sees(/^canceled$/);
  await press("Retry job");
  await dashboard.sees("report.csv");
  await dashboard.audit("completed-job");
  await press("Remove job");
  await dashboard.confirm("Remove job");
  await dashboard.sees("No such job");
});

/** @guarantee dashboard */
test(
  "groups, schedules and failures can be controlled, and hostile text does not break the layout",
  { skip },
  async (context) => {
    const [dashboard, client] = await openServer(context);
    const { page, dialog } = dashboard;
    const hostile = `<b>\u202Ez${"\u0301".repeat(40)}&#?${"W".repeat(150)}`;
    const queue = client.queue(hostile, { defaults: { maxAttempts: 1 } });
    queue.work({ onError: () => {} }, async (_job, { setProgress }) => {
      await setProgress({ done: 1e300, total: 1, note: hostile });
      throw new Error(hostile.repeat(20));
    });
    await queue.configureGroup(hostile, { concurrency: 3 });
    await queue.upsertSchedule(hostile, "0 0 29 2 *", hostile, { group: hostile });
    await queue.add({ [hostile]: hostile.repeat(2_000) }, { id: hostile, group: hostile, unique: { key: hostile } });
    await assert.rejects(queue.waitForResult(hostile));
    const go = (params: Record<string, string>): Promise<void> =>
      dashboard.go(`queues?${String(new URLSearchParams({ name: hostile, ...params }))}`);
    const views = {
      queues: [{ name: "" }, "running"],
      jobs: [{ group: hostile }, "1 of 1"],
      job: [{ job: hostile }, "Only the start is shown"],
      schedules: [{ tab: "schedules" }, "0 0 29 2 *"],
      groups: [{ tab: "groups" }, "idle"],
      failures: [{ tab: "failures" }, "Retry all"],
    } as const;
    for (const width of [390, 1360]) {
      await page.setViewportSize({ width, height: 820 });
      for (const [name, [params, text]] of Object.entries(views)) {
        await go(params);
        await dashboard.sees(text);
        if (width > 390) await dashboard.audit(`hostile-${name}`);
        const isWide =
          "[...document.querySelectorAll('html, .scroll, .card')].some((each) => each.scrollWidth > each.clientWidth)";
        assert.deepEqual([await page.evaluate(isWide), await page.locator("b").count()], [false, 0], `${name} at ${width}`);
      }
    }

    await dashboard.click("Remove all");
    await dashboard.sees("Remove 1 job");
    await queue.add(1, { id: "late" });
    await assert.rejects(queue.waitForResult("late"));
    await dashboard.audit("bulk-remove");
    await dashboard.confirm("Remove 1 job");
    assert.deepEqual(
      (await queue.list()).jobs.map(({ id }) => id),
      ["late"],
    );

    await go({ tab: "groups" });
    await dashboard.click("Pause", dashboard.row("idle"));
    await dialog.getByLabel("Minutes").fill("90");
    await dashboard.confirm("Pause");
    await dashboard.sees("resumes in 1 h");
    await dashboard.click("Limits", dashboard.row("paused"));
    await dialog.getByLabel("Jobs per window").fill("7");
    await dashboard.audit("limits");
    await dashboard.confirm("Save");
    await dashboard.click("Resume");
    await dashboard.sees("7 per 1 s", dashboard.row("idle"));
    assert.equal((await queue.listGroups()).groups[0]!.concurrency, 3);
    await dashboard.click("Limits");
    await dialog.getByLabel("Jobs at a time").fill("5");
    await dashboard.confirm("Save");
    await dashboard.sees("5 at a time");
    await dashboard.click("schedules");
    const schedule = dashboard.row("0 0 29 2 *");
    await dashboard.click("Pause", schedule);
    await dashboard.sees("paused", schedule);
    await dashboard.click("Run now", schedule);
    await dashboard.sees("Open", schedule);
    await dashboard.click("Resume", schedule);
    await dashboard.sees("Pause", schedule);
    await dashboard.click("Remove");
    await dashboard.confirm("Remove");
    await dashboard.sees("No schedules");
  },
);

test("with auth, the page requires a login and offers only what the user may do", { skip }, async (context) => {
  const { address, engine } = await startWithUsers(context);
  await engine.auth.grantPermission("team", { access: "read", target: { prefix: "shared/" } });
  for (const key of ["a/1", "shared/1", "secret/1"]) await engine.put(key, "needle");
  const dashboard = await DashboardPage.open(context, `http://${address}/`);
  const { page } = dashboard;
  await dashboard.go("keys?q=needle");
  await dashboard.logIn("ann", "wrong");
  await dashboard.sees(/authentication failed/i);
  await dashboard.audit("login");
  await dashboard.logIn("ann");
  await dashboard.sees("a/1");
  assert.doesNotMatch(await page.innerText("body"), /secret|Slow requests/);
  await dashboard.click("shared/1");
  await dashboard.sees("Download");
  assert.equal(await dashboard.button("Edit").count(), 0);
  await dashboard.go("keys?key=secret/1");
  await dashboard.sees(/permission/i, page.getByRole("alert"));
  await dashboard.audit("denied");
  await dashboard.click("Cluster");
  await dashboard.sees("leader");
  await dashboard.click("Log out");
  await dashboard.click("Use a token instead");
  await page.getByLabel("Token").fill(await fetchAuthToken(address, "root"));
  await dashboard.click("Log in");
  await dashboard.sees("Recent events");
});

for (const [name, start] of Object.entries(APPLICATIONS)) {
  test(`the dashboard works under a path in ${name}`, { skip }, async (context) => {
    const engine = await openMemoryEngine(context);
    await engine.put("greeting", "hello");
    const readOnly = await DashboardPage.open(
      context,
      `${await start(context, engine, { authorize: () => ({ user: "ann", access: "read" }) })}/`,
    );
    await readOnly.go("keys?key=greeting");
    for (const text of ["hello", "read-only"]) await readOnly.sees(text);
    assert.equal(await readOnly.page.getByRole("button", { name: /Edit|Delete|Import|New key/ }).count(), 0);
    await engine.queue("mail").add("payload", { id: "1", group: "acme" });
    for (const [view, text] of Object.entries({ "state=waiting": "payload", "job=1": "Timeline", "tab=groups": "Rate limit" })) {
      await readOnly.go(`queues?name=mail&${view}`);
      await readOnly.sees(text);
      assert.equal(await readOnly.page.getByRole("button", { name: /Pause|Limits|Cancel|Remove/ }).count(), 0);
    }

    const url = await start(context, engine, { authorize: () => ({ user: "ann", access: "write" }) });
    const dashboard = await DashboardPage.open(context, url);
    await dashboard.go("keys?key=greeting&tab=history");
    await dashboard.click("Delete");
    await dashboard.confirm("Delete");
    await dashboard.sees("by ann");
    await dashboard.page.goto(url.replace("127.0.0.1", PUBLIC_HOST));
    await dashboard.sees("allowedHosts");
  });
}

test(
  "someone on call sees the backlog, the progress and who failed, and retries with an edited payload",
  { skip },
  async (context) => {
    const [dashboard, client] = await openServer(context);
    const { page, dialog } = dashboard;
    const queue = client.queue("imports", { defaults: { maxAttempts: 1 } });
    queue.work({ onError: () => {} }, async ({ data }, { signal, setProgress }) => {
      if (data === "typo") throw new Error("no such file");
      await setProgress("row 1200");
      await once(signal, "abort");
    });
    await queue.add("typo", { id: "orders" });
    await assert.rejects(queue.waitForResult("orders"));
    await dashboard.go("queues?name=imports&job=orders");
    await dashboard.sees((await queue.listWorkers()).workers[0]!.owner);
    await dashboard.audit("failed-attempt");
    await dashboard.click("Edit and retry");
    await dialog.getByLabel("Payload").fill("{");
    await dashboard.sees("not valid JSON");
    await dialog.getByLabel("Payload").fill('{"file":9007199254740993}');
    await dashboard.audit("edit-payload");
    await dashboard.confirm("Retry job");
    await dashboard.sees("9007199254740993");
    await queue.addBulk(Array.from({ length: 23 }, (_, data) => ({ data })));
    await dashboard.go("queues?name=imports&state=active");
    await dashboard.sees('progress: "row 1200"', dashboard.row("orders"));
    const chart = (title: string): Locator => page.locator(".chart").filter({ has: page.getByRole("heading", { name: title }) });
    await dashboard.sees(/^23$/, chart("Backlog"));
    await dashboard.sees(/^[2-5]\d(\.\d)? s$/, chart("Waiting time"));
    await dashboard.audit("backlog");
  },
);
