import assert from "node:assert/strict";
import { test } from "node:test";
import type { Client } from "../../../client/client.ts";
import { whenAborted } from "../../../client/test/wait-helpers.ts";
import type { Engine } from "../../../engine/engine.ts";
import { createTestCluster } from "../../../testing/test-cluster.ts";

async function addUser(engine: Engine, prefixes: readonly string[]): Promise<Client> {
  const permissions = prefixes.map((prefix) => ({ access: "readwrite", target: { prefix } }) as const);
  await engine.auth.addUser({ name: "root", roles: ["root"] });
  await engine.auth.addRole({ name: "app", permissions });
  await engine.auth.addUser({ name: "ann", roles: ["app"] });
  await engine.auth.enable();
  return engine.as("ann");
}

/**
 * @guarantee locks
 *
 * A lock has one holder, who learns of its loss first.
 *
 * - Before the cluster grants the lock to the next waiter, `remainingMs()` is 0 and the signal has aborted.
 * - Calling `close()` on a lease, lock or leadership never rejects.
 *
 * Exceptions:
 *
 * - If another client deletes the key or revokes the lease, the holder and the next waiter are notified at about
 *   the same time. The holder is notified no earlier than 10 ms after it acquired the lock. Its `txn()` and the
 *   result of `withLock` are accurate regardless.
 *
 * When a process exits, the leases of its locks, tasks and jobs are revoked. If it has child processes, their
 * signals abort first. Stopping a process (docs/lifecycle.md#when-the-process-exits) and the guide to
 * locks (docs/locks.md#if-the-lock-holder-crashes) list the cases in which the TTL applies instead.
 */
test("only candidates are under the name of a lock or task, and the permission for that prefix suffices", async () => {
  await using cluster = await createTestCluster({ seed: 1, nodes: 1 });
  const engine = cluster.engine("n1");
  const prefixes = ["election", "lock", "schedule", "singleton"].map((name) => `app/${name}/`);
  const ann = (await addUser(engine, prefixes)).namespace("app/");
  const errors: string[] = [];
  const options = { onError: (error: unknown) => void errors.push(String(error)) };
  await ann.lock("lock");
  await ann.election("election").campaign();
  ann.schedule("schedule", { everyMs: 1_000 }, options, () => {});
  ann.singleton("singleton", options, ({ signal }) =>
    errors.length > 0 ? whenAborted(signal) : Promise.reject(new Error("once")),
  );
  await cluster.clock.advance(10_000);
  await ann.admin.runSchedule("schedule");
  await ann.admin.pauseSchedule("schedule");
  assert.deepEqual(errors, ["Error: once"]);
  for (const prefix of prefixes) assert.equal(await engine.count({ prefix }), 1, prefix);
  assert.equal(await engine.count({ all: true }), await engine.count({ prefix: "app/" }));

  // Without history, only the stamps can say what kind each lock is, and since when it is held.
  await engine.maintenance.compact((await engine.put("other", "")).revision);
  const { locks } = await ann.inspect.listLocks();
  assert.deepEqual(
    locks.map(({ name, kind, holders }) => [`app/${name}/`, `app/${kind}/`, holders[0]?.acquiredAt !== undefined]),
    prefixes.map((prefix) => [prefix, prefix, true]),
  );
  assert.equal((await ann.inspect.listSchedules()).schedules[0]?.isPaused, true);
});

test("a permission for a prefix reaches no other key beside it, and its limit covers the keys that it does reach", async () => {
  await using cluster = await createTestCluster({ seed: 1, nodes: 1 });
  const engine = cluster.engine("n1");
  const ann = await addUser(engine, ["job/", "wide/part"]);
  for (const key of ["job", "job.", "job.__d-engine/queues/a", "job.__d-engine-lock0", "wide.__d-engine-lock/runs"])
    await assert.rejects(ann.put(key, ""), { code: "PERMISSION_DENIED" }, key);
  await engine.auth.setLimits({ prefix: "job/" }, { maxKeys: 1 });
  await ann.put("job.__d-engine-lock/a", "");
  await assert.rejects(ann.put("job.__d-engine-lock/b", ""), /quota of prefix/);
});

test("pages of locks keep the failures of tasks whose names sort differently from their keys", async () => {
  await using cluster = await createTestCluster({ seed: 1, nodes: 1 });
  const engine = cluster.engine("n1");
  for (const name of ["a", "a.b", "a-b", "a/b"])
    engine.singleton(name, { onError: () => {} }, () => Promise.reject(new Error(name)));
  await cluster.clock.advance(500);
  const names: string[] = [];
  let cursor: string | undefined;
  do {
    const page = await engine.inspect.listLocks({ limit: 1, cursor });
    names.push(...page.locks.filter(({ failures }) => failures > 0).map(({ name }) => name));
    ({ cursor } = page);
  } while (cursor !== undefined);
  assert.deepEqual(names, ["a-b", "a.b", "a", "a/b"]);
});
