/** Job and presence guarantees that hold for every client, including one connected to a real etcd. */
import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { until } from "../../../host/test/until.ts";
import type { ClientCase } from "../../../client/test/client-case.ts";
import { hasErrorCode } from "../../../client/test/error-code.ts";
import { whenAborted, createLatch, waitForQueueLength } from "../../../client/test/wait-helpers.ts";

export const jobSuite: readonly ClientCase[] = [
  {
    /** @guarantee tasks */
    name: "a singleton is transferred only after its function settles, and can write until then",
    run: async (client) => {
      const cleanup = createLatch();
      const errors: unknown[] = [];
      const first = client.singleton("one", { onError: (error) => errors.push(error) }, async ({ signal, txn }) => {
        await whenAborted(signal);
        await cleanup.opened;
        await txn({ success: [{ put: "one-checkpoint", value: "saved" }] });
      });
      await until(() => first.state === "running");
      const checkpoints: (string | undefined)[] = [];
      const second = client.singleton("one", { ifReturned: "stop" }, async () =>
        checkpoints.push((await client.get("one-checkpoint"))?.text()),
      );
      await waitForQueueLength(client, "one", 2);
      await first.close({ graceMs: 0 });
      hasErrorCode("TIMEOUT")(errors[0]);
      assert.deepEqual([first.state, second.state], ["closing", "waiting"]);
      cleanup.open();
      await until(() => first.state === "closed" && second.state === "closed");
      assert.deepEqual([first.state, checkpoints], ["closed", ["saved"]]);
      await waitForQueueLength(client, "one", 0);
    },
  },
  {
    /** @guarantee tasks */
    name: "a singleton restarts after returning, throwing or losing its lock, and each error is reported once",
    run: async (client) => {
      const errors: unknown[] = [];
      let runs = 0;
      const job = client.singleton("again", { restartDelayMs: 1, onError: (error) => errors.push(error) }, async ({ signal }) => {
        if (++runs === 1) return;
        if (runs === 2) throw new RangeError("its own");
        if (runs === 3) await client.delete({ prefix: "again/" });
        await sleep(60_000, undefined, { signal });
      });
      await until(() => runs === 4);
      await job.close();
      assert.equal(errors.length, 2);
      assert.ok(errors[0] instanceof RangeError);
      hasErrorCode("LOST")(errors[1]);
    },
  },
  {
    /** @guarantee tasks */
    name: "a job's error becomes a process warning if onError is missing or also fails",
    run: async (client) => {
      const causes: unknown[] = [];
      const onWarning = (warning: Error): number => causes.push(warning.name === "DEngineWarning" && warning.cause);
      process.on("warning", onWarning);
      const [first, second] = [new Error("expected by this test"), new Error("expected by this test, too")];
      const handled = new Error("handled");
      const jobs = [
        client.singleton("loud", () => Promise.reject(first)),
        client.singleton("louder", { onError: () => Promise.reject(second) }, () => Promise.reject(handled)),
      ];
      const wrapsSecond = (cause: unknown): boolean => cause instanceof Error && cause.cause === second;
      await until(() => causes.includes(first) && causes.includes(handled) && causes.some(wrapsSecond));
      await Promise.all(jobs.map((job) => job.close()));
      process.off("warning", onWarning);
    },
  },
  {
    /** @guarantee tasks */
    name: "each scheduled occurrence is started once or reported, even across a job transfer",
    run: async (client) => {
      const occurrences: number[] = [];
      const ranOn: number[] = [];
      const record = ({ scheduledAt }: { readonly scheduledAt: Date }): number => occurrences.push(scheduledAt.getTime());
      const declare = (edit: number): ReturnType<typeof client.schedule> =>
        client.schedule("often", { everyMs: 50 }, { onSkipped: record }, (context) => [record(context), ranOn.push(edit)]);
      const jobs = [declare(0)];
      await until(() => ranOn.length >= 3);
      // The second declaration replaces the first, which transfers the lock.
      jobs.push(declare(1));
      await until(() => ranOn.at(-2) === 1);
      assert.match(ranOn.join(""), /^0+1+$/);
      assert.equal(jobs[0]!.state, "closed");
      await Promise.all(jobs.map((job) => job.close()));
      assert.deepEqual(
        occurrences,
        occurrences.map((_, i) => occurrences[0]! + 50 * i),
      );
      assert.equal(jobs[0]!.nextAt, undefined);
    },
  },
  {
    /** @guarantee tasks */
    name: "a registered key is restored with its latest value after it or its lease is removed",
    run: async (client) => {
      const presence = await client.register("service/a", "one");
      assert.deepEqual([presence.key, presence.state], ["service/a", "running"]);
      await Promise.all([presence.update("two"), presence.update("three")]);
      const isRestored = async (): Promise<boolean> =>
        (await client.get("service/a"))?.text() === "three" && presence.state === "running";
      await client.leases.revoke((await client.get("service/a"))!.lease!);
      await until(isRestored);
      await client.delete("service/a");
      await until(isRestored);
      await presence.close();
      assert.equal(presence.state, "closed");
      await waitForQueueLength(client, "service", 0);
      await assert.rejects(presence.update("four"), hasErrorCode("CLOSED"));
    },
  },
  {
    /** @guarantee tasks */
    name: "a registered key is never reclaimed from another process",
    run: async (client) => {
      const oldest = await client.register("shared", "oldest");
      await using older = await client.register("shared", "older");
      const newer = await client.lease({ ttlMs: 60_000 });
      await client.put("shared", "newer", { lease: newer });
      await until(() => older.state === "waiting");
      await older.update("older, updated");
      await oldest.close();
      const kv = await client.get("shared");
      assert.deepEqual([kv?.text(), kv?.version], ["newer", 3]);
      await newer.close();
      await until(async () => (await client.get("shared"))?.text() === "older, updated");
    },
  },
  {
    name: "jobs and presence reject invalid arguments at the call site",
    run: async (client) => {
      const invalid = hasErrorCode("INVALID_ARGUMENT");
      assert.throws(() => Reflect.apply(client.schedule, client, ["late", "0 3 * * *", () => {}, { timeZone: "UTC" }]), invalid);
      const work = (): void => {};
      for (const options of [null, { ifReturned: "no" }, { onError: 1 }, { restartDelayMs: -1 }, { timeoutMs: 1 }])
        assert.throws(() => client.singleton("unfit", options as never, work), invalid);
      for (const when of [undefined, null, {}, "nightly", 1_000, { cron: "@daily" }, { everyMs: 1_000, ifMissed: "all" }])
        assert.throws(() => client.schedule("unfit", when as never, work), invalid);
      for (const options of [null, { ifMissed: "some" }, { onSkipped: 1 }, { everyMs: 1_000 }, { timeZone: "UTC" }])
        assert.throws(() => client.schedule("unfit", { everyMs: 1_000 }, options as never, work), invalid);
      assert.throws(() => client.singleton("unfit", undefined as never), invalid);
      await assert.rejects(client.register("", "value"), invalid);
      await assert.rejects(client.register("unfit", {} as never), invalid);
    },
  },
];
