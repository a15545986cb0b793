/** Caches while a member still runs 1.0.0-rc.2, which `scripts/install-peers.sh rc.2` builds. */
import assert from "node:assert/strict";
import path from "node:path";
import { test } from "node:test";
import { pathToFileURL } from "node:url";
import * as current from "d-engine";
import type * as currentServer from "d-engine/server";
import { freeAddresses } from "../../src/host/test/free-addresses.ts";
import { TEST_TIMEOUT, waitUntil } from "../adapters/replicas.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

const PREVIOUS = process.env["D_ENGINE_PREVIOUS_DIST"];
const skip = PREVIOUS === undefined && "1.0.0-rc.2 is not built: run scripts/install-peers.sh rc.2";
const UNSUPPORTED = {
  code: "UNSUPPORTED",
  mayHaveApplied: false,
  message: /upgrade all members, then call cluster.finishUpgrade/,
};

test(
  "a cache is empty and rejects writes with advice, until the upgrade is finished",
  { ...TEST_TIMEOUT, skip },
  async (context) => {
    const load = (file: string): Promise<unknown> => import(pathToFileURL(path.join(PREVIOUS!, file)).href);
    const previous = (await load("index.js")) as typeof current;
    const { serve } = (await load("server.js")) as typeof currentServer;
    const bootstrap = await freeAddresses(["a", "b"]);
    const root = temporaryDirectory();
    const opened: { close(): Promise<void> }[] = [];
    context.after(async () => {
      for (const resource of opened.toReversed()) await resource.close();
    });
    const open = async ({ Engine }: typeof current, name: string): Promise<current.Engine> => {
      const options = { name, bootstrap, dataDir: path.join(root, name), peer: { listen: bootstrap[name]! }, timeoutMs: 60_000 };
      const engine = await Engine.open(options);
      opened.push(engine);
      return engine;
    };
    const [newMember, oldMember] = await Promise.all([open(current, "a"), open(previous, "b")]);
    await Promise.all([newMember.waitReady(), oldMember.waitReady()]);
    const cache = newMember.cache("c");
    for (const leader of [oldMember, newMember]) {
      await waitUntil(() =>
        leader.cluster.moveLeader(leader.memberId).then(
          () => leader.isLeader(),
          () => false,
        ),
      );
      assert.deepEqual([await cache.get("a"), (await cache.list()).entries], [undefined, []]);
      assert.deepEqual([await cache.getOrLoad("a", () => 1), await cache.getOrLoad("a", () => 2)], [1, 2]);
      for (const write of [() => cache.set("a", 1), () => cache.delete("a"), () => cache.clear()])
        await assert.rejects(write, UNSUPPORTED);
    }

    const oldServer = await serve(oldMember, { listen: "127.0.0.1:0" });
    const client = await current.connect({ endpoints: oldServer.addresses, discoverMembers: false });
    opened.push(oldServer, client);
    await assert.rejects(client.cache("c").set("a", 1), UNSUPPORTED);
    await assert.rejects(client.cache("c").get("a"), UNSUPPORTED);
    await oldMember.put("alive", "");

    for (const resource of [client, oldServer, oldMember]) await resource.close();
    const upgraded = await open(current, "b");
    await waitUntil(async () => (await newMember.maintenance.status()).featureLevels.heldBackBy.length === 0);
    await newMember.cluster.finishUpgrade();
    assert.deepEqual([await cache.getOrLoad("a", () => 1), await upgraded.cache("c").get("a")], [1, 1]);
  },
);
