/** Fills a real 64 MB file system. The test mounts it, and is skipped where mounting is not permitted. */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { readdirSync, rmSync, statfsSync, writeFileSync } from "node:fs";
import path from "node:path";
import { describe, test } from "node:test";
import { Engine, EngineError } from "d-engine";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { firstIfShort } from "../support/depth.ts";

const RECORD_STORES = ["segments", "sqlite"] as const;
const DISK_MB = 64;
const BALLAST_MB = 40;
const VALUE = "v".repeat(100_000);

function mount(directory: string): boolean {
  if (process.platform !== "linux") return false;
  return spawnSync("mount", ["-t", "tmpfs", "-o", `size=${DISK_MB}m`, "tmpfs", directory], { stdio: "ignore" }).status === 0;
}

async function waitUntil(description: string, condition: () => boolean): Promise<void> {
  const deadline = performance.now() + 30_000;
  while (!condition()) {
    assert.ok(performance.now() < deadline, description);
    await new Promise((resolve) => setTimeout(resolve, 20));
  }
}

for (const recordStore of firstIfShort(RECORD_STORES))
  describe(recordStore, () => {
    /** @guarantee slow-or-full-disks */
    test(
      "a full file system rejects growth but not deletes, loses no data, and accepts all writes once space is freed",
      { timeout: 120_000 },
      async (t) => {
        const directory = temporaryDirectory();
        if (!mount(directory)) {
          t.skip("a file system cannot be mounted here");
          return;
        }
        try {
          const ballast = path.join(directory, "ballast");
          writeFileSync(ballast, new Uint8Array(BALLAST_MB << 20));
          const dataDir = path.join(directory, "data");
          const engine = await Engine.open({ dataDir, recordStore });
          const acknowledged = new Set<string>();
          await engine.put("first", "1");
          await waitUntil("a spare is allocated", () =>
            readdirSync(dataDir).includes(recordStore === "sqlite" ? "reserve" : "spare"),
          );
          let rejection: EngineError | undefined;
          for (let i = 0; i < 1_000 && rejection === undefined; i++) {
            try {
              await engine.put(`k${i}`, VALUE);
              acknowledged.add(`k${i}`);
            } catch (error) {
              assert.ok(EngineError.is(error, "NO_SPACE"), String(error));
              assert.equal(error.details.resource, "disk");
              rejection = error;
            }
          }
          assert.equal(rejection?.mayHaveApplied, false);
          t.diagnostic(`${acknowledged.size} writes of ${VALUE.length} bytes fit`);
          assert.equal(engine.state.kind, "full");
          for (let i = 0; i < 20; i++) {
            await engine.delete(`k${i}`);
            acknowledged.delete(`k${i}`);
          }
          assert.equal((await engine.get("first"))?.text(), "1");
          await assert.rejects(engine.put("x", "1"), { code: "NO_SPACE" });
          rmSync(ballast);
          await waitUntil("space is available again", () => engine.state.kind === "ready");
          await engine.put("after", VALUE);
          acknowledged.add("after");
          await engine.close();
          const reopened = await Engine.open({ dataDir });
          const { kvs } = await reopened.range({ all: true }, { keysOnly: true });
          assert.deepEqual(new Set(kvs.map(({ key }) => key)), new Set([...acknowledged, "first"]));
          await reopened.close();
        } finally {
          spawnSync("umount", [directory], { stdio: "ignore" });
        }
      },
    );

    /** @guarantee slow-or-full-disks */
    test(
      "a full file system regains free space after everything is deleted, over several rounds",
      { timeout: 120_000 },
      async (t) => {
        const directory = temporaryDirectory();
        if (!mount(directory)) {
          t.skip("a file system cannot be mounted here");
          return;
        }
        try {
          const dataDir = path.join(directory, "data");
          let engine = await Engine.open({ dataDir, recordStore });
          await engine.put("other", "1");
          const large = new Uint8Array(1_000_000);
          for (let round = 0; round < 3; round++) {
            let accepted = 0;
            const fill = async (): Promise<void> => {
              for (; accepted < 200; accepted++) await engine.put(`k${accepted}`, large);
            };
            await assert.rejects(fill(), { code: "NO_SPACE" });
            t.diagnostic(`${accepted} values of 1 MB fit`);
            const { revision } = await engine.delete({ prefix: "k" });
            await engine.maintenance.compact(revision).catch((error: unknown) => assert.ok(EngineError.is(error, "COMPACTED")));
            await waitUntil("space is available again", () => engine.state.kind === "ready");
            await engine.put("k", large);
            await engine.close();
            engine = await Engine.open({ dataDir });
            const { kvs } = await engine.range({ all: true }, { keysOnly: true });
            assert.deepEqual(
              kvs.map(({ key }) => key),
              ["k", "other"],
            );
          }
          await engine.close();
        } finally {
          spawnSync("umount", [directory], { stdio: "ignore" });
        }
      },
    );
  });

test(
  "a move to another record store that fills the file system leaves the data where it was",
  { timeout: 120_000 },
  async (t) => {
    const directory = temporaryDirectory();
    if (!mount(directory)) {
      t.skip("a file system cannot be mounted here");
      return;
    }
    try {
      const [dataDir, ballast] = [path.join(directory, "data"), path.join(directory, "ballast")];
      const engine = await Engine.open({ dataDir });
      for (let i = 0; i < 50; i++) await engine.put(`k${i}`, VALUE);
      await engine.close();
      const check = async (recordStore: "segments" | "sqlite" | undefined, expected: string): Promise<void> => {
        await using reopened = await Engine.open({ dataDir, recordStore });
        assert.equal((await reopened.maintenance.status()).recordStore, expected);
        assert.equal(await reopened.count({ prefix: "k" }, { consistency: "linearizable" }), 50);
      };
      for (const [from, to] of [RECORD_STORES, RECORD_STORES.toReversed()]) {
        for (const freeBytes of [0, 20_000, 100_000, 3_000_000]) {
          const { bavail, bsize } = statfsSync(directory);
          writeFileSync(ballast, new Uint8Array(bavail * bsize - freeBytes));
          await assert.rejects(Engine.open({ dataDir, recordStore: to }), { code: "NO_SPACE", message: /The data is intact/ });
          await check(undefined, from!);
          rmSync(ballast);
        }
        await check(to, to!);
      }
    } finally {
      spawnSync("umount", [directory], { stdio: "ignore" });
    }
  },
);
