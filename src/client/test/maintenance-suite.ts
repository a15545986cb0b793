/** Guarantees of the maintenance API that hold for every client. */
import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { join } from "node:path";
import { Engine } from "../../index.ts";
import type { ClientCase } from "./client-case.ts";
import { temporaryDirectory } from "../../../test/support/temporary-directory.ts";

export const maintenanceSuite: readonly ClientCase[] = [
  {
    name: "status() returns the revision, key count and sizes of the responding node",
    run: async (client) => {
      const before = await client.maintenance.status();
      const { revision } = await client.put("status/a", "1");
      await client.get("status/a", { minRevision: revision });
      const status = await client.maintenance.status();
      assert.ok(
        status.revision >= revision && status.appliedIndex > before.appliedIndex && status.commitIndex >= status.appliedIndex,
      );
      assert.ok(status.keys >= 1 && status.dataBytes > before.dataBytes && status.maxDataBytes > status.dataBytes);
      assert.ok(status.compactRevision >= 1 && status.compactRevision <= status.revision);
      assert.match(`${status.clusterId} ${status.memberId} ${status.leader}`, /^[0-9a-f]{16} [0-9a-f]{16} [0-9a-f]{16}$/);
      assert.match(status.version, /^\d+\.\d+\.\d+/);
      assert.deepEqual(status.alarms, []);
      await client.maintenance.disarm("NOSPACE");
    },
  },
  {
    name: "the hash of a revision is unaffected by later writes, and is rejected for compacted or future revisions",
    run: async (client) => {
      const { revision } = await client.put("hash/a", "1");
      await client.get("hash/a", { minRevision: revision });
      const first = await client.maintenance.hash({ revision });
      await client.put("hash/a", "2");
      const again = await client.maintenance.hash({ revision });
      assert.deepEqual([again.hash, again.revision], [first.hash, revision]);
      const current = await client.maintenance.hash();
      assert.ok(current.revision >= revision);
      await assert.rejects(client.maintenance.hash({ revision: 1e12 }), { code: "FUTURE_REVISION" });
      const { revision: compacted } = await client.put("hash/a", "3");
      await client.maintenance.compact(compacted);
      await client.get("hash/a", { minRevision: compacted });
      await assert.rejects(client.maintenance.hash({ revision }), { code: "COMPACTED" });
    },
  },
  {
    name: "a backup has everything at one revision and restores to an engine with the same data",
    run: async (client) => {
      const value = "v".repeat(2_000);
      const puts = await Promise.all(Array.from({ length: 200 }, (_, i) => client.put(`backup/${i}`, value)));
      await client.get("backup/0", { minRevision: Math.max(...puts.map(({ revision }) => revision)) });
      const parts: Uint8Array[] = [];
      for await (const part of client.maintenance.snapshot()) {
        parts.push(part);
        await client.put("backup/later", "x");
      }
      const bytes = Buffer.concat(parts);
      assert.equal(bytes.byteLength % 512, 32);
      assert.deepEqual(createHash("sha256").update(bytes.subarray(0, -32)).digest(), bytes.subarray(-32));
      const directory = temporaryDirectory();
      const dataDir = join(directory, "data");
      const from = (async function* () {
        yield* parts;
      })();
      const { revision } = await Engine.restore({ from, bumpRevision: 0, dataDir });
      const restored = await Engine.open({ dataDir, thread: "inline" });
      try {
        assert.equal(await restored.count({ prefix: "backup/" }), 200);
        assert.equal((await restored.get("backup/199"))?.text(), value);
        const { hash } = await client.maintenance.hash({ revision });
        assert.equal((await restored.maintenance.hash({ revision })).hash, hash);
      } finally {
        await restored.close();
      }
    },
  },
];
