/** A failover scenario for connect(), which runs against this server and against etcd. */
import assert from "node:assert/strict";
import { until } from "../../host/test/until.ts";
import { EngineError, type LogRecord } from "../../index.ts";
import { Servers } from "../../server/test/servers.ts";
import { createBatchReader, connectForTest, FAST_ETCD_FLAGS } from "./clients.ts";
import type { TestContext } from "node:test";

/** `program` is the path of an etcd binary, or "ours". */
export async function checkFailover(context: TestContext, program: string): Promise<void> {
  const servers = await Servers.start(context, program, 3, { flags: () => FAST_ETCD_FLAGS });
  let connectedIndex = -1;
  const log = ({ message, fields }: LogRecord): void => {
    if (message === "connected")
      connectedIndex = servers.addresses.findIndex((address) => fields["address"] === `http://${address}`);
  };
  const client = await connectForTest(context, {
    endpoints: servers.addresses.slice(0, 1),
    connectTimeoutMs: 10_000,
    timeoutMs: 30_000,
    pingTimeoutMs: 1_000,
    log,
  });
  const isConnectedToLeader = async (): Promise<boolean> => {
    const { members, leader } = await client.listMembers();
    return (
      members.every((member) => member.clientAddresses.length > 0) &&
      members.find(({ id }) => id === leader)?.name === `n${connectedIndex + 1}`
    );
  };
  const next = createBatchReader(client.watch({ all: true }));
  const acknowledged: string[] = [];
  let [keyCount, isStopped] = [0, false];
  const write = async (): Promise<void> => {
    while (!isStopped) {
      const key = `k${keyCount++}`;
      // A failover may be visible to callers only with etcd.
      const onError = (error: unknown): void => assert.ok(program !== "ours" && EngineError.is(error), String(error));
      await client.put(key, "").then(() => acknowledged.push(key), onError);
    }
  };
  const writers = Promise.all([write(), write(), write()]);
  context.after(() => (isStopped = true));
  for (const signal of ["SIGSTOP", "SIGKILL"] as const) {
    await until(isConnectedToLeader, 30_000);
    const [leader, before] = [connectedIndex, acknowledged.length];
    const { child } = servers.programs()[leader]!;
    child.kill(signal);
    await until(() => connectedIndex !== leader && acknowledged.length > before + 20, 30_000);
    child.kill("SIGCONT");
  }
  isStopped = true;
  await writers;
  const { kvs } = await client.range({ all: true }, { sortBy: "modRevision" });
  const versions = new Map(kvs.map(({ key, version }) => [key, version]));
  assert.ok(acknowledged.every((key) => versions.has(key)) && kvs.every((kv) => kv.version === 1));
  for (const { modRevision } of kvs) assert.equal((await next()).revision, modRevision);
  await servers.stop(
    servers.programs().findIndex(({ child }, index) => index !== connectedIndex && child.signalCode === null),
    "SIGKILL",
  );
  const compared = client.txn({ compare: [{ key: "k0", exists: true }] }, { timeoutMs: 100 });
  await assert.rejects(compared, { mayHaveApplied: false }, "a comparison cannot be evaluated without a quorum");
  const isNoQuorumError = (error: unknown): boolean =>
    EngineError.is(error, "UNAVAILABLE") && error.details.reason === "noQuorum";
  await until(() => client.put("late", "", { timeoutMs: 100 }).then(() => false, isNoQuorumError), 30_000);
}
