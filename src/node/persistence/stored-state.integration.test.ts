/**
 * Tests a node with a record store on real files: corruption at runtime, stores from user modules,
 * and switching between store types.
 */
import assert from "node:assert/strict";
import { closeSync, openSync, readdirSync, rmSync, statSync, truncateSync, writeFileSync, writeSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { resolveOptions } from "../../options/resolve-options.ts";
import { openEmbeddedEngine, type EmbeddedEngine } from "../../engine/embedded-engine.ts";
import { createNodeClock } from "../../host/time/node-clock.ts";
import { Engine, EngineError } from "../../index.ts";
import { SECTOR_BYTES } from "../../storage/log/log-format.ts";
import { openDiskStorage } from "../../storage/thread/disk-storage.ts";
import type { Environment } from "../context/environment.ts";
import { openInlineNode } from "../threads/inline-port.ts";
import { backendSettingOf, type NodeOptions } from "../context/node-options.ts";
import { createInlineEnvironment } from "../real-environment.ts";
import { FailingFileSystem } from "../test/failing-file-system.ts";
import { repoUrl } from "../../../test/support/paths.ts";
import { temporaryDirectory } from "../../../test/support/temporary-directory.ts";

const JSON_STORE = repoUrl("src/node/test/stores/json-store.ts");

async function withDataDir(run: (dataDir: string) => Promise<void>): Promise<void> {
  const directory = temporaryDirectory();
  await run(join(directory, "data"));
}

/** Opens a node with small limits: batches of a few kilobytes, 64 KiB segments and little history. */
async function openSmall(
  dataDir: string,
  overrides: { readonly store?: NodeOptions["store"]; readonly fileSystem?: FailingFileSystem } = {},
): Promise<EmbeddedEngine> {
  const resolved = resolveOptions({ dataDir, thread: "inline", electionTimeoutMs: 200, heartbeatMs: 20 });
  const { store = "segments", fileSystem } = overrides;
  const options: NodeOptions = {
    ...resolved.node,
    logSegmentBytes: 64 << 10,
    minSnapshotLogBytes: 64 << 10,
    maxHistoryRevisions: 50,
    store,
  };
  const environment: Environment = {
    ...createInlineEnvironment(options),
    openStorage: () =>
      openDiskStorage({
        directory: dataDir,
        unsafeNoFsync: true,
        thread: "inline",
        segmentBytes: options.logSegmentBytes,
        store: backendSettingOf(options),
        ...(fileSystem === undefined ? {} : { fileSystem }),
      }),
  };
  return openEmbeddedEngine(await openInlineNode(environment, options), createNodeClock(), resolved.settings);
}

function storeFiles(dataDir: string): string[] {
  const [store] = readdirSync(dataDir).filter((name) => name.startsWith("store-"));
  return store === undefined
    ? []
    : readdirSync(join(dataDir, store))
        .map((name) => join(dataDir, store, name))
        .sort();
}

async function writeRound(engine: EmbeddedEngine, round: number): Promise<void> {
  await Promise.all(Array.from({ length: 40 }, (_, i) => engine.put(`k${i}`, `${round} ${"v".repeat(900)}`)));
  await engine.put(`cold ${round}`, "written once");
}

const CORRUPTIONS: readonly {
  readonly name: string;
  corrupt(path: string, fileSystem: FailingFileSystem): void;
  readonly code: string;
}[] = [
  { name: "is truncated", corrupt: (path) => truncateSync(path, 20_000), code: "CORRUPT" },
  {
    name: "is overwritten",
    corrupt: (path) => {
      const file = openSync(path, "r+");
      for (let at = 5_000; at < statSync(path).size; at += 500) writeSync(file, Buffer.from("harm"), 0, 4, at);
      closeSync(file);
    },
    code: "CORRUPT",
  },
  { name: "cannot be read", corrupt: (_path, fileSystem) => fileSystem.fail("read", "EIO"), code: "DISK_FAILED" },
];

for (const { name, corrupt, code } of CORRUPTIONS) {
  test(`a store file ${name} while the node runs: the node fails and names the file, and the process survives`, async () => {
    await withDataDir(async (dataDir) => {
      const fileSystem = new FailingFileSystem();
      const engine = await openSmall(dataDir, { fileSystem });
      let corruptedPath: string | undefined;
      for (let round = 0; round < 400 && engine.state.kind !== "failed"; round++) {
        await writeRound(engine, round).catch((error: unknown) =>
          assert.ok(EngineError.is(error) && error.code === "UNAVAILABLE", String(error)),
        );
        // Corrupt the segment before the active one. The store reads it again when rewriting it.
        if (corruptedPath === undefined && storeFiles(dataDir).length > 2) {
          corruptedPath = storeFiles(dataDir).at(-2)!;
          corrupt(corruptedPath, fileSystem);
        }
      }
      const { state } = engine;
      assert.ok(state.kind === "failed", `the state is ${state.kind}`);
      assert.equal(state.error.code, code);
      if (EngineError.is(state.error, "CORRUPT")) {
        assert.equal(state.error.details.path, corruptedPath);
        assert.ok(state.error.details.offset > 0);
      } else if (EngineError.is(state.error, "DISK_FAILED")) assert.match(state.error.details.path, /\.records$/);
      await assert.rejects(engine.put("after", "x"), { code: "UNAVAILABLE", mayHaveApplied: false });
      await engine.close();
    });
  });
}

/** @guarantee corruption-detection */
test("a store that has lost its header or its synced tail is rejected on the next open", async () => {
  await withDataDir(async (dataDir) => {
    const engine = await openSmall(dataDir);
    for (let round = 0; round < 10; round++) await writeRound(engine, round);
    await engine.close();
    // A segment that was created just before close() has only its head, and so nothing to lose.
    const last = storeFiles(dataDir).findLast((path) => statSync(path).size > SECTOR_BYTES)!;
    truncateSync(last, SECTOR_BYTES);
    await assert.rejects(openSmall(dataDir), (error) => EngineError.is(error, "CORRUPT") && error.details.path !== "");
  });
});

/** @guarantee identical-members */
test("one store type can replace another, in either direction, without data loss", async () => {
  await withDataDir(async (dataDir) => {
    const module = { module: JSON_STORE.href, options: { file: "records.json" } };
    const kinds = ["memory", "segments", module, "segments", "memory", module, module, "memory", "segments", "segments"] as const;
    for (const [at, store] of kinds.entries()) {
      const engine = await openSmall(dataDir, { store });
      assert.equal((await engine.get("last"))?.text(), at === 0 ? undefined : String(at - 1));
      if (at > 0) assert.equal(await engine.count({ prefix: "k" }), 40);
      for (let round = 0; round < 8; round++) await writeRound(engine, at * 100 + round);
      await engine.put("last", String(at));
      await engine.close();
      const reopened = await openSmall(dataDir, { store });
      assert.equal((await reopened.get("last"))?.text(), String(at));
      assert.match((await reopened.get("k7"))!.text(), new RegExp(`^${at * 100 + 7} `));
      await reopened.close();
    }
  });
});

test("a user module's store runs in the disk thread, and if it throws, the process survives and the member reopens", async () => {
  await withDataDir(async (dataDir) => {
    const store = { module: JSON_STORE, options: { file: "mine.json" } };
    const engine = await Engine.open({ dataDir, recordStore: store });
    const value = "v".repeat(1_000);
    for (let round = 0; round < 10; round++)
      await Promise.all(Array.from({ length: 1_000 }, (_, i) => engine.put(`k${i}`, `${round}${value}`)));
    await engine.close();
    // The log and each state have a store, and close() may interrupt the first batch of a state.
    const files = readdirSync(dataDir, { recursive: true, encoding: "utf8" }).filter((name) => name.endsWith("mine.json"));
    assert.ok(
      files.some((name) => statSync(join(dataDir, name)).size > 1_000_000),
      "a file has the written records",
    );
    const reopened = await Engine.open({ dataDir, recordStore: store });
    assert.equal((await reopened.get("k999"))?.text(), `9${value}`);
    await reopened.close();
    const failsIf = join(dataDir, "broken");
    const broken = await Engine.open({ dataDir, recordStore: { module: JSON_STORE, options: { file: "mine.json", failsIf } } });
    writeFileSync(failsIf, "");
    await assert.rejects(broken.put("k999", "unsynced"), { message: /EBROKEN/ });
    rmSync(failsIf);
    await broken.waitReady({ timeoutMs: 60_000 });
    assert.equal((await broken.get("k998"))?.text(), `9${value}`);
    await broken.close();
    await assert.rejects(Engine.open({ dataDir, recordStore: { module: new URL("./none.js", JSON_STORE) } }), {
      code: "INVALID_ARGUMENT",
    });
    for (const invalid of ["lmdb", { module: "./relative.js" }, { modul: "x" }, 5]) {
      await assert.rejects(Engine.open({ dataDir, recordStore: invalid as unknown as "memory" }), { code: "INVALID_ARGUMENT" });
    }
  });
});
