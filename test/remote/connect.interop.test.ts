/** Tests connect() failover, locks and auth against real etcd servers. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { isKey } from "../../src/client/validation.ts";
import { Servers } from "../../src/server/test/servers.ts";
import { connectForTest, FAST_ETCD_FLAGS, TESTED_ETCDS } from "../../src/remote/test/clients.ts";
import { ROOT_CREDENTIALS } from "../../src/remote/test/users.ts";
import { checkFailover } from "../../src/remote/test/failover.ts";
import { runAuthScenario } from "../../src/remote/test/auth-scenario.ts";
import { skipWithout } from "../../src/server/test/wire.ts";
import { LOCK_QUEUE_PAGE_KEYS } from "../../src/features/locks/limits.ts";

if (TESTED_ETCDS.length === 0) test("connect() to etcd", { skip: skipWithout() });

for (const { version, program } of TESTED_ETCDS) {
  test(`a client discovers the cluster from one endpoint and continues when leaders hang or die: etcd ${version}`, (context) =>
    checkFailover(context, program));

  test(`clients that are far back in a lock's queue watch one key: etcd ${version}`, { timeout: 60_000 }, async (context) => {
    const { addresses: endpoints } = await Servers.start(context, program, 1, {
      flags: () => [...FAST_ETCD_FLAGS, "--unsafe-no-fsync"],
    });
    const client = await connectForTest(context, { endpoints, connectTimeoutMs: 10_000, timeoutMs: 30_000, thread: "inline" });
    const holder = await client.lock("n/a");
    const { mock } = context.mock.method(client, "watch");
    const waiters = Array.from({ length: 2 * LOCK_QUEUE_PAGE_KEYS }, () => client.namespace("n/").withLock("a", () => {}));
    // The holder's own watch is the only one whose key is a string.
    const targets = () => mock.calls.map(({ arguments: [target] }) => target).filter((target) => typeof target !== "string");
    while (targets().length < waiters.length) await sleep(10);
    const prefixWatches = targets().filter((target) => !isKey(target));
    await holder.release();
    await Promise.all(waiters);
    assert.equal(prefixWatches.length, LOCK_QUEUE_PAGE_KEYS);
  });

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
