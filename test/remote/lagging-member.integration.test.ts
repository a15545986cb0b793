import assert from "node:assert/strict";
import { test } from "node:test";
import { until } from "../../src/host/test/until.ts";
import { Engine, type LogRecord } from "../../src/index.ts";
import { serve } from "../../src/server/index.ts";
import { createBatchReader, connectForTest } from "../../src/remote/test/clients.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { freeAddresses } from "../../src/host/test/free-addresses.ts";

/** Longer than a member lets a call wait for its leader. */
const STRANDED_MS = 10_000;

/** @guarantee remote-clients */
test("a watch and a view survive a period on a member that has not caught up", { timeout: 120_000 }, async (context) => {
  const { leader, lagging, nowhere } = await freeAddresses(["leader", "lagging", "nowhere"]);
  const directory = temporaryDirectory();
  const a = await Engine.open({ dataDir: `${directory}/a`, name: "a", peer: { listen: leader! }, bootstrap: true });
  // The leader admits this member but cannot reach it to send the log.
  const peer = { listen: lagging!, advertise: nowhere! };
  const b = await Engine.open({ dataDir: `${directory}/b`, name: "b", peer, join: [leader!] });
  try {
    await until(() => b.clusterId !== "", 60_000);
    const { first, second } = await freeAddresses(["first", "second"]);
    let server = await serve(a, { listen: first! });
    let member: unknown;
    const log = ({ message, fields }: LogRecord): unknown => message === "connected" && (member = fields["member"]);
    const client = await connectForTest(context, {
      endpoints: [first!, second!],
      timeoutMs: 60_000,
      connectTimeoutMs: 30_000,
      log,
    });
    const view = await client.view({ prefix: "flags/" });
    const watch = client.watch({ prefix: "flags/" });
    await watch.ready();
    const event = createBatchReader(watch)();
    event.catch(() => {}); // Awaited below.

    const laggingServer = await serve(b, { listen: second! });
    await server.close({ graceMs: 0 });
    await until(() => member === b.memberId, 60_000);
    // Nothing should happen during this time, so there is no condition to poll for.
    await new Promise((resolve) => setTimeout(resolve, STRANDED_MS));
    const { revision } = await a.put("flags/a", "on");
    server = await serve(a, { listen: first! });
    assert.equal((await event).revision, revision);
    await view.waitForRevision(revision);
    assert.equal(view.get("flags/a")?.text(), "on");
    await Promise.all([client.close(), server.close({ graceMs: 0 }), laggingServer.close({ graceMs: 0 })]);
  } finally {
    await Promise.all([a.close(), b.close()]);
  }
});
