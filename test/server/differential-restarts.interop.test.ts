/**
 * Sends the same random request sequences to etcd and this server, both running as on-disk
 * processes that are stopped, killed and restarted along the way. Covers single servers and
 * three-member clusters, whose leaders change and whose members are queried in turn. Every
 * acknowledged write must survive at the same revision, and watches must resume where they left
 * off.
 */
import assert from "node:assert/strict";
import { rm } from "node:fs/promises";
import { test, type TestContext } from "node:test";
import { messageToJson } from "../../src/wire/codec/json-codec.ts";
import { RpcError, GrpcStatus } from "../../src/rpc/index.ts";
import { openProcesses } from "../../src/server/test/differential-pairs.ts";
import { compare, formatDifference, shrink } from "../../src/server/test/differential-run.ts";
import { Servers } from "../../src/server/test/servers.ts";
import { generateStepsWithFaults, type Step } from "../../src/server/test/differential-steps.ts";
import { bytes, isInstalled, WireClient } from "../../src/server/test/wire.ts";
import { listenTo } from "../../src/rpc/test/streams.ts";
import { until } from "../../src/host/test/until.ts";
import { firstIfShort, seeds } from "../support/depth.ts";

const SKIP = isInstalled("etcd") ? false : "etcd is not installed";
const STEPS = 120;
const SHRINK_MS_MAX = 60_000;

const TOPOLOGIES: readonly (readonly [description: string, members: number])[] = [
  ["one server that is stopped, killed and restarted", 1],
  ["three members that change leaders and are stopped, killed and restarted", 3],
];

for (const [description, members] of firstIfShort(TOPOLOGIES)) {
  for (const seed of seeds(1)) {
    /** @guarantee etcd-clients */
    void test(
      `all responses and events match etcd's with ${description}, sequence ${seed}`,
      { skip: SKIP },
      async (context: TestContext) => {
        const open = (): ReturnType<typeof openProcesses> => openProcesses(members);
        const steps = generateStepsWithFaults(seed, STEPS, members);
        const ruleCounts = new Map<string, number>();
        const difference = await compare(open, steps, ruleCounts);
        for (const [rule, count] of ruleCounts) context.diagnostic(`${count} times: ${rule}`);
        if (difference === undefined) return assert.ok(ruleCounts.has("stop"), "no server was stopped");
        const shrunk = await shrink(open, steps, difference, SHRINK_MS_MAX);
        assert.fail(formatDifference(seed, shrunk.steps, shrunk.difference));
      },
    );
  }
}

/**
 * @guarantee etcd-clients
 *
 * Remote clients see the same data, and etcd clients see etcd's behavior.
 *
 * The guarantees for engine calls also apply to calls made through `serve()` from `d-engine/server`, on any
 * member, whether over gRPC, the JSON gateway or plain HTTP.
 *
 * - A request has the same outcome as on etcd, down to the error text, apart from the differences listed in
 *   docs/etcd.md#differences-from-etcd. Unsupported requests are rejected with UNIMPLEMENTED and never produce an incorrect
 *   response.
 * - A watch receives complete revisions in order. A client that stops reading loses no events and consumes a
 *   bounded amount of memory.
 * - Multiple server threads behave as one server: a write through any of them is visible through all of them.
 * - Arbitrary web pages cannot access the port. A malformed message fails only its own call.
 *
 * Exceptions: without auth, any client that can reach the port can read and write all data. Configure `tls` with
 * `requireClientCert`, or restrict the port to the local machine.
 */
void test("the comparison detects a server that loses an acknowledged write when killed", { skip: SKIP }, async () => {
  const open = (): ReturnType<typeof openProcesses> =>
    openProcesses(1, (servers) => ({
      stop: (member, signal) => servers.stop(member, signal),
      start: async (member) => {
        await rm(servers.directories[member]!, { recursive: true });
        await servers.start(member);
      },
    }));
  const put = (value: string): Step => ({
    kind: "call",
    service: "etcdserverpb.KV",
    method: "Put",
    request: { key: bytes("k"), value: bytes(value), prev_kv: true },
  });
  const difference = await compare(open, [put("1"), { kind: "stop", member: 0, signal: "SIGKILL" }, put("2")], new Map());
  assert.ok(difference !== undefined);
});

/** Retries until a member responds without an error, since it may reject calls while there is no leader. */
async function retryWhileUnavailable<T>(call: () => Promise<T>): Promise<T> {
  for (let attempt = 1; ; attempt++) {
    try {
      return await call();
    } catch (error) {
      if (attempt === 20 || !RpcError.is(error) || error.code !== GrpcStatus.UNAVAILABLE) throw error;
    }
  }
}

void test(
  "a lease and its keys expire in one revision even if the leader that was timing it is killed",
  { skip: SKIP, timeout: 60_000 },
  async (context) => {
    const run = async (implementation: "etcd" | "ours"): Promise<unknown> => {
      const servers = await Servers.start(context, implementation, 3);
      const clients = servers.addresses.map((address) => new WireClient(context, address));
      const [first, second] = clients as [WireClient, WireClient];
      const lease = "0000000000000005";
      await first.call("etcdserverpb.Lease", "LeaseGrant", { ID: lease, TTL: 4 });
      for (const key of ["b", "a", "c"])
        await second.call("etcdserverpb.KV", "Put", { key: bytes(key), value: bytes("v"), lease });
      const { leader } = await first.call("etcdserverpb.Maintenance", "Status", {});
      const { members } = await first.call("etcdserverpb.Cluster", "MemberList", {});
      const leaderIndex = Number(members.find(({ ID }) => ID === leader)!.name.slice(1)) - 1;
      await servers.stop(leaderIndex, "SIGKILL");
      const follower = clients[(leaderIndex + 1) % 3]!;
      await retryWhileUnavailable(() => follower.call("etcdserverpb.KV", "Range", { key: bytes("a") }));
      const received: unknown[] = [];
      const call = follower.stream("etcdserverpb.Watch", "Watch");
      listenTo(call, {
        onMessage: ({ events }) => received.push(...events.map((event) => messageToJson("mvccpb.Event", event))),
      });
      call.send({ create_request: { key: Uint8Array.of(0), range_end: Uint8Array.of(0), start_revision: 2, prev_kv: true } });
      await until(() => received.length === 6, 30_000);
      call.cancel();
      return { told: received, remainingLeases: await follower.outcome("etcdserverpb.Lease", "LeaseLeases", {}) };
    };
    const [theirs, ours] = await Promise.all([run("etcd"), run("ours")]);
    assert.deepEqual(ours, theirs);
  },
);
