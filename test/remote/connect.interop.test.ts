/** Tests connect() failover and auth against real etcd servers. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { Servers } from "../../src/server/test/servers.ts";
import { connectForTest, FAST_ETCD_FLAGS, TESTED_ETCDS } from "../../src/remote/test/clients.ts";
import { ROOT_CREDENTIALS } from "../../src/remote/test/users.ts";
import { checkFailover } from "../../src/remote/test/failover.ts";
import { runAuthScenario } from "../../src/remote/test/auth-scenario.ts";
import { skipWithout } from "../../src/server/test/wire.ts";

if (TESTED_ETCDS.length === 0) test("connect() to etcd", { skip: skipWithout() });

for (const { version, program } of TESTED_ETCDS) {
  test(`a client discovers the cluster from one endpoint and continues when leaders hang or die: etcd ${version}`, (context) =>
    checkFailover(context, program));

  test(`client.auth changes the users and roles of a real etcd: ${version}`, async (context) => {
    const { addresses: endpoints } = await Servers.start(context, program, 1, {
      flags: () => [...FAST_ETCD_FLAGS, "--bcrypt-cost", "4"],
    });
    const client = await connectForTest(context, {
      endpoints,
      connectTimeoutMs: 10_000,
      timeoutMs: 30_000,
      thread: "inline",
      auth: ROOT_CREDENTIALS,
    });
    if (version === "3.4") await assert.rejects(client.auth.status(), { code: "UNSUPPORTED" });
    else assert.deepEqual(await client.auth.status(), { enabled: false, revision: 1 });
    await runAuthScenario(client, endpoints);
  });
}
