/** Cancels listings on a real node thread. In the simulator, a listing takes no time, so no cancellation can overtake it. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { connect, Engine } from "d-engine";
import { serve } from "d-engine/server";

const LISTINGS = 60;

test("an abort stops a search or a listing on the node, also through connect()", { timeout: 120_000 }, async (context) => {
  const engine = await Engine.open({ dataDir: "memory:", timeoutMs: 60_000 });
  const server = await serve(engine, { listen: "127.0.0.1:0" });
  const remote = await connect({ endpoints: server.addresses, timeoutMs: 60_000 });
  context.after(async () => {
    await remote.close();
    await server.close();
    await engine.close();
  });
  for (let batch = 0; batch < 100; batch++)
    await Promise.all(Array.from({ length: 1_000 }, (_, at) => engine.put(`keys/${batch}/${at}`, "")));

  /** Listings take turns, so one that starts last finishes only after all others that the node still runs. */
  const measureCpuUs = async (listing: (signal?: AbortSignal) => Promise<unknown>, isAborted: boolean): Promise<number> => {
    const start = process.cpuUsage();
    const controller = new AbortController();
    const pending = Array.from({ length: LISTINGS }, () => listing(controller.signal));
    const settled = Promise.all(pending.map((each) => (isAborted ? assert.rejects(each, { code: "ABORTED" }) : each)));
    // The node has started the listings once it responds to a later call on the same connection.
    for (const client of [engine, remote]) await client.get("keys/");
    if (isAborted) controller.abort();
    await Promise.all([settled, listing()]);
    const { user, system } = process.cpuUsage(start);
    return user + system;
  };
  for (const listing of [
    (signal?: AbortSignal) => engine.inspect.listChildren("", { signal }),
    (signal?: AbortSignal) => remote.inspect.search({ all: true }, "absent", { signal }),
  ]) {
    await listing();
    const [finished, aborted] = [await measureCpuUs(listing, false), await measureCpuUs(listing, true)];
    context.diagnostic(`${aborted} µs of CPU time if aborted, and ${finished} µs otherwise`);
    assert.ok(aborted < finished / 2);
  }
});
