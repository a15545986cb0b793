/** connect() to servers in processes of their own, which are killed and stopped. */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { test } from "node:test";
import { until } from "../host/test/until.ts";
import { EngineError, type LogRecord } from "../index.ts";
import { Servers } from "../server/test/servers.ts";
import { batchesOf, block, connected, QUICK_ETCD, TESTED_ETCDS } from "./test/clients.ts";

for (const { version, program } of [{ version: undefined, program: "ours" }, ...TESTED_ETCDS]) {
  const server = version === undefined ? "d-engine" : `etcd ${version}`;
  test(`a client finds the cluster from one endpoint, and goes on when leaders hang or die: ${server}`, async (context) => {
    const servers = await Servers.start(context, program, 3, { flags: () => QUICK_ETCD });
    let linked = -1;
    const log = ({ message, fields }: LogRecord): void => {
      if (message === "connected") linked = servers.addresses.findIndex((address) => fields["address"] === `http://${address}`);
    };
    const client = await connected(context, {
      endpoints: servers.addresses.slice(0, 1),
      connectTimeoutMs: 10_000,
      timeoutMs: 30_000,
      silenceMsMax: 1_000,
      log,
    });
    const isAtLeader = async (): Promise<boolean> => {
      const { members, leader } = await client.members();
      return (
        members.every((each) => each.clientAddresses.length > 0) &&
        members.find(({ id }) => id === leader)?.name === `n${linked + 1}`
      );
    };
    const next = batchesOf(client.watch({ all: true }));
    const acknowledged: string[] = [];
    let [made, isOver] = [0, false];
    const write = async (): Promise<void> => {
      while (!isOver) {
        const key = `k${made++}`;
        // Only against etcd may a caller notice a failover.
        const failed = (error: unknown): void => assert.ok(version !== undefined && EngineError.is(error), String(error));
        await client.put(key, "").then(() => acknowledged.push(key), failed);
      }
    };
    const writers = Promise.all([write(), write(), write()]);
    context.after(() => (isOver = true));
    for (const signal of ["SIGSTOP", "SIGKILL"] as const) {
      await until(isAtLeader, 30_000);
      const [leader, before] = [linked, acknowledged.length];
      const { child } = servers.programs()[leader]!;
      child.kill(signal);
      await until(() => linked !== leader && acknowledged.length > before + 20, 30_000);
      child.kill("SIGCONT");
    }
    isOver = true;
    await writers;
    const { kvs } = await client.range({ all: true }, { sortBy: "modRevision" });
    const versions = new Map(kvs.map(({ key, version }) => [key, version]));
    assert.ok(acknowledged.every((key) => versions.has(key)) && kvs.every((kv) => kv.version === 1));
    for (const { modRevision } of kvs) assert.equal((await next()).revision, modRevision);
    await servers.stop(
      servers.programs().findIndex(({ child }, at) => at !== linked && child.signalCode === null),
      "SIGKILL",
    );
    const compared = client.txn({ compare: [{ key: "k0", exists: true }] }, { timeoutMs: 100 });
    await assert.rejects(compared, { mayHaveApplied: false }, "without a majority, nobody can say whether a comparison holds");
    const isRefusedAtOnce = (error: unknown): boolean =>
      EngineError.is(error, "UNAVAILABLE") && error.details.reason === "noQuorum";
    await until(() => client.put("late", "", { timeoutMs: 100 }).then(() => false, isRefusedAtOnce), 30_000);
  });
}

test("a lease is renewed while its application is blocked, but not inline, and not beyond appLagMsMax", async (context) => {
  const { addresses } = await Servers.start(context, "ours", 1);
  const messages: string[] = [];
  const options = { endpoints: addresses, connectTimeoutMs: 10_000 };
  const log = ({ message, fields }: LogRecord): void => void (fields["thread"] ?? messages.push(message));
  const client = await connected(context, { ...options, silenceMsMax: 2_000, log });
  const inline = await (await connected(context, { ...options, thread: "inline" })).lease({ ttlMs: 2_000 });
  const [kept, impatient] = await Promise.all([client.lease({ ttlMs: 2_000 }), client.lease({ ttlMs: 2_000, appLagMsMax: 100 })]);
  block(2_600);
  assert.deepEqual([kept.remainingMs() > 0, inline.remainingMs(), impatient.remainingMs()], [true, 0, 0]);
  await client.put("k", "v", { lease: kept });
  assert.ok(!messages.includes("the connection is lost"), "a client does not take its own absence for silence");
});

test("d-engine/client loads no node and no server, starts a thread only for a lease, and lets the process end", async (context) => {
  const { addresses } = await Servers.start(context, "ours", 1);
  const hook = `import { writeSync } from "node:fs"; export const load = (url, context, next) => (writeSync(1, url + "\\n"), next(url, context));`;
  const run = (program: string): string => {
    const head = `(await import("node:module")).register(${JSON.stringify(`data:text/javascript,${encodeURIComponent(hook)}`)});`;
    return execFileSync(process.execPath, ["--input-type=module", "-e", head + program], { encoding: "utf8", timeout: 30_000 });
  };
  const output = run(`
    const { connect } = await import("d-engine/client");
    let threads = 0;
    process.on("worker", () => threads++);
    const client = await connect({ endpoints: ["${addresses[0]}"], connectTimeoutMs: 10000, timeoutMs: 60000 });
    await client.put("k", "v");
    const before = threads;
    await client.lock("a");
    await client.lock("b");
    await client.close();
    console.log("threads", before, threads);`);
  assert.match(output, /remote\/routing\/router\.js[^]*threads 0 1/);
  assert.doesNotMatch(
    output,
    /dist\/(server\/|api\/services|rpc\/grpc\/server|node\/(node\.js|threads)|core\/raft\/raft\.js|.*worker)/,
  );
  assert.doesNotMatch(run(`await import("d-engine");`), /dist\/(rpc|api|remote\/(?!connect\.js))/);
});
