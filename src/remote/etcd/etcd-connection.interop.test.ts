/** Tests client behavior specific to a real etcd. The conformance suite covers the common guarantees. */
import assert from "node:assert/strict";
import { generateKeyPairSync } from "node:crypto";
import { rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { describe, test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { until } from "../../host/test/until.ts";
import { connect } from "../../index.ts";
import { Servers } from "../../server/test/servers.ts";
import { bytes, skipWithout, WireClient } from "../../server/test/wire.ts";
import { REMOTE_RESPONSE_BYTES_MAX } from "../limits.ts";
import { createBatchReader, connectForTest, FAST_ETCD_FLAGS, startRelay, TESTED_ETCDS } from "../test/clients.ts";
import { temporaryDirectory } from "../../../test/support/temporary-directory.ts";

const LONG_TIMEOUTS = { timeoutMs: 30_000, connectTimeoutMs: 10_000 };
const AUTH = "etcdserverpb.Auth";

/** Starts an etcd whose tokens last at most three seconds. The user "app" may use the keys under "app/". */
async function startWithUsers(
  context: TestContext,
  program: string,
): Promise<{ readonly address: string; readonly wire: WireClient }> {
  const directory = temporaryDirectory();
  const keyFile = join(directory, "key.pem");
  writeFileSync(keyFile, generateKeyPairSync("ec", { namedCurve: "P-256" }).privateKey.export({ type: "sec1", format: "pem" }));
  const flags = [...FAST_ETCD_FLAGS, "--bcrypt-cost", "4", "--auth-token", `jwt,priv-key=${keyFile},sign-method=ES256,ttl=3s`];
  const address = (await Servers.start(context, program, 1, { flags: () => flags })).addresses[0]!;
  const wire = new WireClient(context, address);
  for (const name of ["root", "app"]) {
    await wire.call(AUTH, "UserAdd", { name, password: "right", options: {} });
    await wire.call(AUTH, "RoleAdd", { name });
    await wire.call(AUTH, "UserGrantRole", { user: name, role: name });
  }
  await wire.call(AUTH, "RoleGrantPermission", {
    name: "app",
    perm: { permType: 2, key: bytes("app/"), range_end: bytes("app0") },
  });
  await wire.call(AUTH, "AuthEnable", {});
  return { address, wire };
}

describe("connect() to a real etcd", { concurrency: 4, skip: skipWithout() }, () => {
  for (const { version, program } of TESTED_ETCDS) {
    const start = (context: TestContext): Promise<Servers> =>
      Servers.start(context, program, 1, { flags: () => FAST_ETCD_FLAGS });

    test(
      `a scan shrinks a page whose values exceed the message limit: ${version}`,
      { skip: version !== "3.7" && "tests the client, so one version of etcd suffices" },
      async (context) => {
        const client = await connectForTest(context, {
          endpoints: (await start(context)).addresses,
          ...LONG_TIMEOUTS,
          timeoutMs: 120_000,
        });
        const value = new Uint8Array(1_400_000);
        const count = Math.ceil(REMOTE_RESPONSE_BYTES_MAX / value.length);
        for (let index = 0; index < count; index++) await client.put(`k${index}`, value);
        let bytes = 0;
        for await (const kv of client.scan({ all: true })) bytes += kv.value.length;
        assert.equal(bytes, count * value.length);
      },
    );

    /** @guarantee remote-clients */
    test(`a write that may have been sent is never retried, and reads and watches continue: ${version}`, async (context) => {
      const direct = (await start(context)).addresses[0]!;
      const other = await connectForTest(context, direct);
      for (const fault of ["cut", "half-open"]) {
        const { relay, address } = await startRelay(context, direct);
        const client = await connectForTest(context, { endpoints: [address], ...LONG_TIMEOUTS, pingTimeoutMs: 1_500 });
        const watch = client.watch(fault);
        await watch.ready();
        relay.dropResponses();
        const put = assert.rejects(client.put(fault, "mine"), { code: "UNAVAILABLE", mayHaveApplied: true, isRetryable: false });
        await until(async () => (await other.get(fault)) !== undefined);
        const { revision } = await other.put(fault, "theirs");
        const read = client.get(fault);
        if (fault === "cut") relay.cut();
        await put;
        await client.put("later", "");
        assert.deepEqual([(await read)?.text(), (await other.get(fault))?.version], ["theirs", 2]);
        const next = createBatchReader(watch);
        assert.deepEqual([(await next()).revision, (await next()).revision], [revision - 1, revision]);
      }
    });

    test(`a view opens while other keys are written: ${version}`, async (context) => {
      const client = await connectForTest(context, { endpoints: (await start(context)).addresses, ...LONG_TIMEOUTS });
      const stop = new AbortController();
      const writers = Array.from({ length: 20 }, async () => {
        while (!stop.signal.aborted) await client.put("other", "");
      });
      const views = await Promise.allSettled(Array.from({ length: 100 }, () => client.view("quiet", { timeoutMs: 10_000 })));
      stop.abort();
      await Promise.all(writers);
      assert.equal(views.filter(({ status }) => status === "rejected").length, 0);
    });

    /** @guarantee remote-clients */
    test(`what etcd does not support is rejected, and its sentinel keys have no special meaning: ${version}`, async (context) => {
      const client = await connectForTest(context, (await Servers.start(context, program, 1, { flags: () => [] })).addresses[0]!);
      const { revision } = await client.put("a", "1");
      for (const call of [
        () => client.increment("a"),
        () => client.put("a", "2", { ttlMs: 5_000 }),
        () => client.txn({ success: [{ put: "a", value: "2" }], failure: [{ increment: "b" }] }),
        () => client.txn({ success: [client.queue("q").addOp(1)] }),
        () => client.rateLimiter("a", { max: 1, windowMs: 1 }).get("key"),
        () => client.rateLimiter("r", { max: 1, windowMs: 60_000 }).consume("a"),
        () => client.queue("q").add(1),
        ...(["getCounts", "pause", "resume"] as const).map((method) => () => client.queue("q")[method]()),
        ...(["get", "waitForResult", "retry", "remove"] as const).map((method) => () => client.queue("q")[method]("id")),
        () => client.namespace("app/").queue("q").list({ state: "waiting" }),
        () => new Promise((_, onError) => void client.queue("q").work({ onError }, () => {})),
        () => client.lease({ ttlMs: 2_500 }),
        () => client.lease({ ttlMs: 1_000 }),
        () => client.cluster.finishUpgrade(),
      ]) {
        await assert.rejects(call(), { code: "UNSUPPORTED", mayHaveApplied: false });
      }
      await assert.rejects(client.rateLimiter("r", { max: 1, windowMs: 60_000 }).consume("a"), /queues and rate limiters/);
      for (const end of ["", "\0", "a"]) assert.equal((await client.delete({ start: "a", end })).revision, revision);
      assert.deepEqual([await client.leases.list(), (await client.range({ all: true }, { maxModRevision: 0 })).kvs], [[], []]);
      const many = await client.getMany(Array.from({ length: 257 }, (_, i) => (i % 2 === 0 ? "a" : "b")));
      assert.ok(many.length === 257 && many.every((kv, i) => kv?.text() === (i % 2 === 0 ? "1" : undefined)));
    });

    /** @guarantee shared-ownership */
    test(`shared locks and locks over several names exclude etcd's own mutex: ${version}`, async (context) => {
      const { addresses } = await start(context);
      const client = await connectForTest(context, { endpoints: addresses, ...LONG_TIMEOUTS });
      const ours = await client.lock(["a", "b"], { mode: "shared", leaseTtlMs: 600_000 });
      const order: string[] = [];
      const theirs = new WireClient(context, addresses[0]!)
        .call("v3lockpb.Lock", "Lock", { name: bytes("b") })
        .then(() => order.push("locked"));
      await until(async () => (await client.count({ prefix: "b/" })) === 2);
      await client.put("delay", "");
      order.push("released");
      await ours.release();
      await theirs;
      assert.deepEqual(order, ["released", "locked"]);
      assert.equal(await client.tryLock("b", { mode: "shared" }), undefined);
      assert.equal(await client.tryLock(["a", "b"]), undefined);
    });

    test(`a client sees membership changes and can remove a member: ${version}`, async (context) => {
      const address = (await start(context)).addresses[0]!;
      const client = await connectForTest(context, address);
      const before = await client.listMembers();
      await new WireClient(context, address).call("etcdserverpb.Cluster", "MemberAdd", {
        peerURLs: ["http://127.0.0.1:1"],
        isLearner: true,
      });
      const { members, index } = await client.listMembers();
      const learner = members.find(({ role }) => role === "learner")!;
      assert.deepEqual([learner.peerAddress, index], ["127.0.0.1:1", before.index + 1]);
      await assert.rejects(client.cluster.promote(learner.id), { code: "REJECTED", mayHaveApplied: false });
      await assert.rejects(client.cluster.moveLeader(learner.id), { code: "REJECTED" });
      await client.cluster.moveLeader(before.leader);
      assert.deepEqual((await client.cluster.remove(learner.id)).members, before.members);
    });

    /** @guarantee remote-clients */
    test(`a compaction and a revision regression are gaps for a watch: ${version}`, async (context) => {
      const servers = await start(context);
      const client = await connectForTest(context, { endpoints: servers.addresses, ...LONG_TIMEOUTS });
      await client.put("k", "1");
      await client.maintenance.compact((await client.put("k", "2")).revision);
      const eager = client.watch("k", { fromRevision: 1, progressMs: 1 });
      await assert.rejects(
        eager[Symbol.asyncIterator]().next(),
        { code: "COMPACTED" },
        "no progress notification may precede the gap",
      );
      const [strict, lenient] = [
        client.watch("k"),
        createBatchReader(client.watch("k", { fromRevision: 1, ifCompacted: "reset" })),
      ];
      const first = await lenient();
      assert.deepEqual(first.kind === "reset" && [first.reason, first.kvs[0]?.text()], ["compacted", "2"]);
      await strict.ready();
      // With the same flags, the new cluster has the same ID.
      await servers.stop(0, "SIGKILL");
      rmSync(servers.directories[0]!, { recursive: true });
      await servers.start(0);
      assert.deepEqual(await lenient(), { kind: "reset", reason: "restored", revision: 1, kvs: [] });
      await assert.rejects(createBatchReader(strict)(), { code: "COMPACTED" });
    });

    /** @guarantee remote-clients */
    test(`a client reauthenticates automatically and refreshes tokens before they expire: ${version}`, async (context) => {
      const { address, wire } = await startWithUsers(context, program);
      const options = { endpoints: [address], ...LONG_TIMEOUTS };
      const authenticate = async (name: string): Promise<string> =>
        (await wire.call(AUTH, "Authenticate", { name, password: "right" })).token;
      for (const auth of [{ username: "app", password: "wrong" }, { token: "wrong" }, { token: () => assert.fail("down") }])
        await assert.rejects(connect({ ...options, auth }), { code: "UNAUTHENTICATED" });
      await assert.rejects(async () => (await connectForTest(context, options)).get("app/k"), { code: "UNAUTHENTICATED" });
      let tokenRequests = 0;
      const providerClient = await connectForTest(context, {
        ...options,
        pingTimeoutMs: 60_000,
        auth: { token: () => (tokenRequests++, authenticate("app")) },
      });
      const passwordClient = await connectForTest(context, {
        ...options,
        pingTimeoutMs: 60_000,
        auth: { username: "app", password: "right" },
      });
      const staticTokenClient = await connectForTest(context, { ...options, auth: { token: await authenticate("app") } });
      const clients = [passwordClient, providerClient];
      const locks = await Promise.all(clients.map((client, index) => client.lock(`app/lock${index}`, { leaseTtlMs: 3_000 })));
      await sleep(4_100);
      assert.ok(tokenRequests >= 3, "the token must be refreshed before any call is rejected");
      await assert.rejects(staticTokenClient.put("app/k", ""), { code: "UNAUTHENTICATED", mayHaveApplied: false });
      for (const [index, client] of clients.entries()) {
        const next = createBatchReader(client.watch("app/k"));
        await locks[index]!.txn({ success: [{ put: "app/k", value: "" }] });
        await next();
        // A role change invalidates all tokens.
        await wire.call(AUTH, "RoleAdd", { name: `role${index}` }, { headers: ["token", await authenticate("root")] });
        assert.equal((await client.put("app/k", "", { prevKv: true })).prevKv?.version, 2 * index + 1);
        await assert.rejects(client.put("other", ""), { code: "PERMISSION_DENIED", mayHaveApplied: false });
        await assert.rejects(client.watch("other").ready(), { code: "PERMISSION_DENIED" });
        await client.close();
      }
    });
  }
});
