/** Runs the client conformance suite through connect() against real etcd servers. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { channelSuite } from "../../src/features/channels/test/channel-suite.ts";
import { clientSuite } from "../../src/client/test/client-suite.ts";
import { counterSuite } from "../../src/client/test/counter-suite.ts";
import { Servers } from "../../src/server/test/servers.ts";
import { connectForTest, FAST_ETCD_FLAGS, TESTED_ETCDS } from "../../src/remote/test/clients.ts";
import { skipWithout } from "../../src/server/test/wire.ts";

/** Name prefixes of the cases that need features etcd lacks. Each must be rejected. */
const UNSUPPORTED_CASES: Readonly<Record<string, string>> = {
  "status() returns": "maintenance.status",
  "the hash of a revision": "maintenance.hash",
  "a backup has everything": "maintenance.snapshot",
  "a key with a time to live": "ttlMs on a key",
};
/** Debian's etcd 3.4.23 lacks more, because its responses to progress requests are unreliable. */
const UNSUPPORTED_CASES_3_4 = {
  ...UNSUPPORTED_CASES,
  "a watch reports its progress": "watch.requestProgress",
  "a view begins with all": "watch.requestProgress",
};

/**
 * @guarantee remote-clients
 *
 * connect() preserves these guarantees over the network.
 *
 * - A write is applied once, regardless of which connections and members it passes through. Against etcd, a
 *   write that may already have been sent is never retried.
 * - A watch resumes on another member without gaps or duplicates. A restore is reported as a gap.
 * - A dead or hung endpoint delays a call by at most `connectTimeoutMs`. Leases are renewed even while the
 *   application is blocked.
 * - If any configured endpoint uses TLS, credentials are never sent to a discovered address without it.
 * - Members validate every request, and no client can interfere with the deduplication of a member's own writes.
 *
 * Exceptions:
 *
 * - A restore that preserves the cluster ID goes undetected if its revision has already passed the client's.
 *   This can happen with copied disks, or with an etcd cluster restored without `--bump-revision` and
 *   `--mark-compacted`. `Engine.restore` always assigns a new ID.
 * - While auth is disabled, sessions have no owners. A malicious client can disrupt another client's session,
 *   just as it can delete its keys.
 */
if (TESTED_ETCDS.length === 0) test("connect() to etcd", { skip: skipWithout() });

for (const { version, program } of TESTED_ETCDS) {
  test(`connect() to etcd ${version}`, async (context) => {
    const { addresses } = await Servers.start(context, program, 1, { flags: () => [...FAST_ETCD_FLAGS, "--unsafe-no-fsync"] });
    await context.test("channels are rejected with UNSUPPORTED", async (context) => {
      const channel = (await connectForTest(context, { endpoints: addresses, thread: "inline" })).channel("news");
      const unsupported = { code: "UNSUPPORTED", details: { feature: "channels", server: "etcd" }, mayHaveApplied: false };
      await assert.rejects(channel.publish(1), unsupported);
      await assert.rejects(channel.subscribe().ready(), unsupported);
    });
    // etcd has no counters. etcd-connection.interop.test.ts checks that they are rejected.
    for (const { name, run } of clientSuite.filter((testCase) => ![...counterSuite, ...channelSuite].includes(testCase))) {
      await context.test(name, { timeout: 60_000 }, async (context) => {
        const client = await connectForTest(context, {
          endpoints: addresses,
          connectTimeoutMs: 10_000,
          timeoutMs: 30_000,
          thread: "inline",
        });
        await client.delete({ all: true });
        await Promise.allSettled((await client.leases.list()).map((id) => client.leases.revoke(id)));
        const feature = Object.entries(version === "3.4" ? UNSUPPORTED_CASES_3_4 : UNSUPPORTED_CASES).find(([prefix]) =>
          name.startsWith(prefix),
        )?.[1];
        if (feature === undefined) await run(client, "etcd");
        else
          await assert.rejects(run(client, "etcd"), {
            code: "UNSUPPORTED",
            details: { feature, server: "etcd" },
            mayHaveApplied: false,
          });
      });
    }
  });
}
