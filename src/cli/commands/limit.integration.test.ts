import assert from "node:assert/strict";
import { test } from "node:test";
import { logIn, outcomeOf } from "../../server/auth/test/auth-server.ts";
import { APP_CREDENTIALS, startServerWithUsers } from "../../remote/test/users.ts";
import { bytes, startServed } from "../../server/test/wire.ts";
import { EXIT } from "../exit.ts";
import { createCliClient } from "../test/cli-client.ts";

const KV = "etcdserverpb.KV";
const TOO_MANY = "8 etcdserver: too many requests";

/** @guarantee user-limits */
test("limit sets, lists and removes limits, and status shows them to authorized users", async (context) => {
  const { address } = await startServerWithUsers(context, { prefix: "app/" });
  const [app, root] = [createCliClient(address, "app:right"), createCliClient(address, "root:right")];
  await root.expectOutput("limit list", "");
  await root.expectOutput("limit set prefix app/ --max-keys 1 --max-bytes 2048", "limits set for prefix app/\n");
  await root.expectOutput("limit set user app --max-watches 5 --max-operations-per-second 1000", /user app/);
  await app.expectOutput("put app/a v", "revision 2\n");
  await app.expectFailure("put app/b v", EXIT.rejected, /quota of prefix "app\/": 1 of 1 keys used/);
  const appLimits = "0 of 5 watches, 1000 operations per second (2 admitted, 0 rejected)";
  await root.expectOutput("limit list", `user app     ${appLimits}\nprefix app/  6 B of 2.00 KiB, 1 of 1 keys\n`);
  await app.expectOutput("limit list", `user app  ${appLimits}\n`);
  await root.expectOutput("status", /limit +prefix app\/: 6 B of 2.00 KiB, 1 of 1 keys\n/);
  await root.expectOutput(
    "status -o json",
    /\{"target":\{"prefix":"app\/"\},"limits":\{"maxBytes":2048,"maxKeys":1\},"used":\{"bytes":6,"keys":1,/,
  );
  assert.doesNotMatch((await app.exec("status")).stdout, /prefix/);

  await app.expectFailure("limit delete prefix app/", EXIT.rejected, /root/);
  await root.expectFailure("limit set user nobody --max-keys 1", EXIT.negative, /user nobody not found/);
  await root.expectFailure("limit set role app --max-keys 1", EXIT.usage, /user or prefix/);
  await root.expectFailure("limit set user app", EXIT.usage, /--max-bytes/);
  await root.expectOutput("limit delete prefix app/", "limits removed for prefix app/\n");
  await app.expectOutput("put app/b v", "revision 3\n");
});

/** @guarantee user-limits */
test("etcd clients are rejected with RESOURCE_EXHAUSTED, except for deletes and lease renewals", async (context) => {
  const { address, client, engine } = await startServerWithUsers(context, { prefix: "app/" });
  const asApp = { headers: ["token", await logIn(client, APP_CREDENTIALS.username, APP_CREDENTIALS.password)] };
  const key = bytes("app/a");
  const { ID } = await client.call("etcdserverpb.Lease", "LeaseGrant", { TTL: 60 }, asApp);
  await engine.auth.setLimits({ user: "app" }, { maxOperationsPerSecond: 1, maxWatches: 1 });
  // One read batch consumes a minute's worth of operations, so the test is not timing-dependent.
  await engine.as("app").getMany(Array.from({ length: 60 }, () => key));
  const rejected = [
    client.call(KV, "Put", { key }, asApp),
    client.call(KV, "Range", { key }, asApp),
    client.call(KV, "Txn", { success: [{ request_delete_range: { key } }], failure: [{ request_put: { key } }] }, asApp),
    client.call("etcdserverpb.Lease", "LeaseGrant", { TTL: 60 }, asApp),
    client.call("v3lockpb.Lock", "Lock", { name: key, lease: ID }, asApp),
  ];
  assert.deepEqual(new Set(await Promise.all(rejected.map(outcomeOf))), new Set([TOO_MANY]));

  const http = async (method: string, path: string): Promise<number> => {
    const response = await fetch(`http://${address}/kv/${path}`, {
      method,
      headers: { authorization: `Bearer ${asApp.headers[1]}` },
    });
    await response.arrayBuffer();
    return response.status;
  };
  assert.deepEqual([await http("PUT", "app/a"), await http("GET", "app/a"), await http("DELETE", "app/a")], [429, 429, 200]);

  await client.call(KV, "DeleteRange", { key }, asApp);
  await client.call(KV, "Txn", { compare: [{ key }], success: [{ request_delete_range: { key } }] }, asApp);
  const renewals = client.stream("etcdserverpb.Lease", "LeaseKeepAlive", asApp);
  renewals.send({ ID });
  assert.equal((await renewals[Symbol.asyncIterator]().next()).value?.TTL, 60);
  await client.call("etcdserverpb.Lease", "LeaseRevoke", { ID }, asApp);
  assert.doesNotMatch(JSON.stringify(await client.call("etcdserverpb.Maintenance", "Status", {}, asApp)), /"app/);

  const watches = client.stream("etcdserverpb.Watch", "Watch", asApp);
  const responses = watches[Symbol.asyncIterator]();
  for (const reason of ["", "etcdserver: too many requests"]) {
    watches.send({ create_request: { key } });
    assert.equal((await responses.next()).value?.cancel_reason, reason);
  }
});

/** @guarantee user-limits */
test("prefix limits apply while auth is disabled", async (context) => {
  const { client, engine } = await startServed(context, {}, { thread: "inline" });
  await engine.auth.setLimits({ prefix: "a" }, { maxOperationsPerSecond: 1 });
  const puts = ["a1", "a2", "b"].map((key) => outcomeOf(client.call(KV, "Put", { key: bytes(key) })));
  assert.deepEqual(await Promise.all(puts), ["ok", TOO_MANY, "ok"]);
});
