/** A failover scenario for connect(), which runs against this server and against etcd. */
import assert from "node:assert/strict";
import { until } from "../../host/test/until.ts";
import { EngineError, type LogRecord } from "../../index.ts";
import { Servers } from "../../server/test/servers.ts";
import { batchesOf, connected, QUICK_ETCD } from "./clients.ts";
import type { TestContext } from "node:test";

/** `program` is the path of an etcd binary, or "ours". */
export async function checkFailover(context: TestContext, program: string): Promise<void> {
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
      // A failover may be visible to callers only with etcd.
      const failed = (error: unknown): void => assert.ok(program !== "ours" && EngineError.is(error), String(error));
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
  await assert.rejects(compared, { mayHaveApplied: false }, "a comparison cannot be evaluated without a quorum");
  const isRefusedAtOnce = (error: unknown): boolean =>
    EngineError.is(error, "UNAVAILABLE") && error.details.reason === "noQuorum";
  await until(() => client.put("late", "", { timeoutMs: 100 }).then(() => false, isRefusedAtOnce), 30_000);
}
