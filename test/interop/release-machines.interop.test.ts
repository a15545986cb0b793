/** State machines beside the real 1.0.0-rc.5, which knows only format 1. */
import assert from "node:assert/strict";
import path from "node:path";
import { test } from "node:test";
import { pathToFileURL } from "node:url";
import * as current from "d-engine";
import { serve } from "d-engine/server";
import { PREVIOUS, WITHOUT_RELEASES } from "../support/releases.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

type Link = { readonly bytes: Uint8Array; readonly previous: Link | undefined };

const chain = current.defineMachine({
  name: "chain",
  initial: { last: undefined as Link | undefined, length: 0 },
  commands: {
    add(state, count: number) {
      for (let added = 0; added < count; added++) state.last = { bytes: Uint8Array.of(state.length++), previous: state.last };
      return state.length;
    },
  },
});

test(
  "a machine of 1.0.0-rc.5 is shared with it until the upgrade is finished, and then rejects it",
  { skip: WITHOUT_RELEASES },
  async () => {
    const previous = (await import(pathToFileURL(path.join(PREVIOUS.dist, "index.js")).href)) as typeof current;
    const options = { dataDir: temporaryDirectory(), timeoutMs: 60_000, leaseTtlMs: 60_000 };
    const errors: unknown[] = [];
    const collect = { onError: (error: unknown) => errors.push(error) };
    {
      await using first = await previous.Engine.open(options);
      await (await first.machine(chain, collect)).execute("add", 100, { idempotencyKey: "a" });
    }
    await using engine = await current.Engine.open(options);
    await using server = await serve(engine, { listen: "127.0.0.1:0", serverThreads: 1 });
    await using client = await previous.connect({ endpoints: server.addresses, timeoutMs: 60_000, leaseTtlMs: 60_000 });
    const older = await client.machine(chain, collect);
    {
      await using newer = await engine.machine(chain, collect);
      assert.deepEqual([await newer.execute("add", 1), await older.execute("add", 1)], [101, 102]);
    }
    await older.close();
    const reopened = await client.machine(chain, collect);
    await engine.cluster.finishUpgrade();
    const machine = await engine.machine(chain, collect);
    assert.deepEqual([await machine.execute("add", 1), await reopened.execute("add", 1)], [103, 104]);
    await reopened.close();
    await machine.close();
    const upgraded = await engine.machine(chain, collect);
    assert.deepEqual([await upgraded.execute("add", 20_000), errors], [20_104, []]);
    await assert.rejects(client.machine(chain, { onError: () => {} }), { code: "INCOMPATIBLE" });
    await upgraded.close();
    await assert.rejects(client.machine(chain, { onError: () => {} }), { code: "INCOMPATIBLE" });
    assert.equal(await (await engine.machine(chain)).execute("add", 100, { idempotencyKey: "a" }), 100);
  },
);
