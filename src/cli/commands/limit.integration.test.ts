import assert from "node:assert/strict";
import { test } from "node:test";
import { logIn, outcomeOf } from "../../api/logins/test/served-accounts.ts";
import { APP_LOGIN, startServedWithUsers } from "../../remote/test/users.ts";
import { bytes, startServed } from "../../server/test/wire.ts";
import { EXIT } from "../exit.ts";
import { askerOf } from "../test/auth-commands.ts";

const KV = "etcdserverpb.KV";
const TOO_MANY = "8 etcdserver: too many requests";

test("limit sets, lists and removes limits, and status shows them to authorized users", async (context) => {
  const { address } = await startServedWithUsers(context, { prefix: "app/" });
  const [app, root] = [askerOf(address, "app:right"), askerOf(address, "root:right")];
  await root.says("limit list", "");
  await root.says("limit set prefix app/ --keys 1 --bytes 2048", "the limits of prefix app/ are set\n");
  await root.says("limit set user app --watches 5 --operations 1000", /user app/);
  await app.says("put app/a v", "revision 2\n");
  await app.fails("put app/b v", EXIT.refused, /the prefix "app\/" has 1 of its 1 keys/);
  const own = "0 of 5 watches, 1000 operations per second (2 done, 0 refused)";
  await root.says("limit list", `user app     ${own}\nprefix app/  6 B of 2.00 KiB, 1 of 1 keys\n`);
  await app.says("limit list", `user app  ${own}\n`);
  await root.says("status", /limit +prefix app\/: 6 B of 2.00 KiB, 1 of 1 keys\n/);
  await root.says(
    "status -o json",
    /\{"of":\{"prefix":"app\/"\},"limits":\{"bytesMax":2048,"keysMax":1\},"used":\{"bytes":6,"keys":1,/,
  );
  assert.doesNotMatch((await app.ask("status")).stdout, /prefix/);

  await app.fails("limit delete prefix app/", EXIT.refused, /root/);
  await root.fails("limit set user nobody --keys 1", EXIT.no, /there is no user nobody/);
  await root.fails("limit set role app --keys 1", EXIT.usage, /user or prefix/);
  await root.fails("limit set user app", EXIT.usage, /--bytes/);
  await root.says("limit delete prefix app/", "prefix app/ has no limits\n");
  await app.says("put app/b v", "revision 3\n");
});

test("etcd clients are rejected with RESOURCE_EXHAUSTED, except for deletes and lease renewals", async (context) => {
  const { address, client, engine } = await startServedWithUsers(context, { prefix: "app/" });
  const as = { headers: ["token", await logIn(client, APP_LOGIN.username, APP_LOGIN.password)] };
  const key = bytes("app/a");
  const { ID } = await client.call("etcdserverpb.Lease", "LeaseGrant", { TTL: 60 }, as);
  await engine.auth.setLimits({ user: "app" }, { operationsPerSecondMax: 1, watchesMax: 1 });
  // One read batch consumes a minute's worth of operations, so the test is not timing-dependent.
  await engine.as("app").getMany(Array.from({ length: 60 }, () => key));
  const refused = [
    client.call(KV, "Put", { key }, as),
    client.call(KV, "Range", { key }, as),
    client.call(KV, "Txn", { success: [{ request_delete_range: { key } }], failure: [{ request_put: { key } }] }, as),
    client.call("etcdserverpb.Lease", "LeaseGrant", { TTL: 60 }, as),
    client.call("v3lockpb.Lock", "Lock", { name: key, lease: ID }, as),
  ];
  assert.deepEqual(new Set(await Promise.all(refused.map(outcomeOf))), new Set([TOO_MANY]));

  const http = async (method: string, path: string): Promise<number> => {
    const response = await fetch(`http://${address}/kv/${path}`, {
      method,
      headers: { authorization: `Bearer ${as.headers[1]}` },
    });
    await response.arrayBuffer();
    return response.status;
  };
  assert.deepEqual([await http("PUT", "app/a"), await http("GET", "app/a"), await http("DELETE", "app/a")], [429, 429, 200]);

  await client.call(KV, "DeleteRange", { key }, as);
  await client.call(KV, "Txn", { compare: [{ key }], success: [{ request_delete_range: { key } }] }, as);
  const renewals = client.stream("etcdserverpb.Lease", "LeaseKeepAlive", as);
  renewals.send({ ID });
  assert.equal((await renewals[Symbol.asyncIterator]().next()).value?.TTL, 60);
  await client.call("etcdserverpb.Lease", "LeaseRevoke", { ID }, as);
  assert.doesNotMatch(JSON.stringify(await client.call("etcdserverpb.Maintenance", "Status", {}, as)), /"app/);

  const watches = client.stream("etcdserverpb.Watch", "Watch", as);
  const answers = watches[Symbol.asyncIterator]();
  for (const reason of ["", "etcdserver: too many requests"]) {
    watches.send({ create_request: { key } });
    assert.equal((await answers.next()).value?.cancel_reason, reason);
  }
});

test("prefix limits apply while auth is disabled", async (context) => {
  const { client, engine } = await startServed(context, {}, { thread: "inline" });
  await engine.auth.setLimits({ prefix: "a" }, { operationsPerSecondMax: 1 });
  const puts = ["a1", "a2", "b"].map((key) => outcomeOf(client.call(KV, "Put", { key: bytes(key) })));
  assert.deepEqual(await Promise.all(puts), ["ok", TOO_MANY, "ok"]);
});
