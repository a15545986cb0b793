/**
 * Tests a node whose disk fails or hangs, or whose own code throws. The node must report the
 * failure and give its callers accurate results, without harming the process or other nodes.
 */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { closeSync, constants, openSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { openEmbeddedEngine, type EmbeddedEngine } from "../engine/embedded-engine.ts";
import { resolveOptions } from "../options/resolve-options.ts";
import { createNodeClock } from "../host/time/node-clock.ts";
import { Engine, EngineError, type EngineOptions } from "../index.ts";
import { openDiskStorage } from "../storage/thread/disk-storage.ts";
import type { Environment } from "./context/environment.ts";
import { openInlineNode } from "./threads/inline-port.ts";
import type { NodeOptions } from "./context/node-options.ts";
import { createInlineEnvironment } from "./real-environment.ts";
import { until } from "../host/test/until.ts";
import { FailingFileSystem, type FileOperation } from "./test/failing-file-system.ts";
import { repoUrl } from "../../test/support/paths.ts";
import { temporaryDirectory } from "../../test/support/temporary-directory.ts";

async function open(
  directory: string,
  overrides: {
    readonly fileSystem?: FailingFileSystem;
    readonly node?: Partial<NodeOptions>;
    readonly environment?: Partial<Environment>;
  },
): Promise<EmbeddedEngine> {
  const resolved = resolveOptions({
    dataDir: join(directory, "data"),
    thread: "inline",
    electionTimeoutMs: 200,
    heartbeatMs: 20,
  });
  const options: NodeOptions = { ...resolved.node, logSegmentBytes: 64 << 10, minSnapshotLogBytes: 32 << 10, ...overrides.node };
  const environment: Environment = {
    ...createInlineEnvironment(options),
    openStorage: () =>
      openDiskStorage({
        directory: options.directory!,
        unsafeNoFsync: false,
        thread: "inline",
        segmentBytes: options.logSegmentBytes,
        ...(overrides.fileSystem === undefined ? {} : { fileSystem: overrides.fileSystem }),
      }),
    ...overrides.environment,
  };
  return openEmbeddedEngine(await openInlineNode(environment, options), createNodeClock(), resolved.settings);
}

const faults: readonly (readonly [FileOperation, string])[] = [
  ["write", "EIO"],
  ["write", "ENOSPC"],
  ["dataSync", "EIO"],
  ["open", "EMFILE"],
  ["open", "ENOSPC"],
  ["rename", "EIO"],
  ["remove", "EACCES"],
  ["syncDirectory", "EIO"],
  ["read", "EIO"],
];

test("a log corrupted by a power failure under unsafeNoFsync is rejected with an actionable error", async () => {
  const directory = temporaryDirectory();
  const dataDir = join(directory, "data");
  const open = (options: Partial<EngineOptions> = {}): Promise<Engine> =>
    Engine.open({ dataDir, unsafeNoFsync: true, ...options });
  const engine = await open();
  for (let i = 0; i < 20; i++) await engine.put("a", String(i));
  await engine.close();
  const log = join(
    dataDir,
    readdirSync(dataDir).find((name) => name.endsWith(".log"))!,
  );
  // One sector did not reach the disk, but later ones did. Each log group has its own sector.
  writeFileSync(log, readFileSync(log).fill(0, 4_096, 4_608));
  const hasAdvice = (advice: RegExp) => (error: unknown) =>
    EngineError.is(error, "CORRUPT") && error.message.includes("unsafeNoFsync") && advice.test(error.message);
  await assert.rejects(open(), hasAdvice(/Restore a backup/));
  await assert.rejects(open({ peer: { listen: "127.0.0.1:0" } }), hasAdvice(/To recover from the other members/));
  await assert.rejects(
    Engine.open({ dataDir }),
    (error) => EngineError.is(error, "CORRUPT") && !error.message.includes("unsafeNoFsync"),
  );
  rmSync(directory, { recursive: true });
});

for (const thread of ["worker", "inline"] as const) {
  test(`a running node detects that its data directory was deleted and acknowledges no further writes: ${thread}`, async () => {
    const directory = temporaryDirectory();
    const open = (): Promise<Engine> => Engine.open({ dataDir: join(directory, "data"), thread });
    const writing = await open();
    await writing.put("a", "1");
    rmSync(join(directory, "data"), { recursive: true });
    await assert.rejects(writing.put("a", "2"), (error) => EngineError.is(error, "UNAVAILABLE") && /deleted/.test(error.message));
    await writing.close();
    // An idle node detects the problem on its own.
    const idle = await open();
    await idle.put("a", "1");
    rmSync(join(directory, "data"), { recursive: true });
    const deadline = performance.now() + 30_000;
    while (idle.state.kind !== "failed" && performance.now() < deadline) await new Promise((resolve) => setTimeout(resolve, 50));
    assert.ok(idle.state.kind === "failed" && /was deleted or replaced/.test(idle.state.error.message), idle.state.kind);
    await idle.close();
    rmSync(directory, { recursive: true });
  });
}

for (const [operation, errno] of faults) {
  test(`a disk on which ${operation} fails with ${errno} loses no acknowledged write, and errors report whether a write may have been applied`, async () => {
    const directory = temporaryDirectory();
    const fileSystem = new FailingFileSystem();
    try {
      const engine = await open(directory, { fileSystem });
      await engine.put("before", "x");
      fileSystem.fail(operation, errno);
      const acknowledged = new Set<number>();
      const notApplied = new Set<number>();
      let failed = false;
      for (let round = 0; round < 60 && !failed; round++) {
        const results = await Promise.allSettled(
          Array.from({ length: 20 }, (_, i) => engine.put(`k${round * 20 + i}`, "v".repeat(500))),
        );
        for (const [i, result] of results.entries()) {
          if (result.status === "fulfilled") acknowledged.add(round * 20 + i);
          else {
            failed = true;
            assert.ok(EngineError.is(result.reason), String(result.reason));
            if (!result.reason.mayHaveApplied) notApplied.add(round * 20 + i);
          }
        }
      }
      if (failed) {
        assert.ok(engine.state.kind === "failed" || engine.state.kind === "full", engine.state.kind);
        // A full node serves reads and deletes, until one of its writes has waited too long for space.
        if (engine.state.kind === "full") {
          engine.delete("absent").catch(() => {});
          await until(() => !engine.health().ready);
        }
        assert.equal(engine.health().ready, false);
        if (engine.state.kind === "failed") {
          await assert.rejects(engine.put("after", "x"), { code: "UNAVAILABLE", mayHaveApplied: false });
          await assert.rejects(engine.get("before", { consistency: "eventual" }), { code: "UNAVAILABLE" });
          await assert.rejects(engine.range({ all: true }), { code: "UNAVAILABLE" });
          await assert.rejects(engine.waitReady(), { code: "UNAVAILABLE" });
          await assert.rejects(engine.watch({ all: true }).ready(), { code: "UNAVAILABLE" });
          await assert.rejects(engine.scan({ all: true }).ready(), { code: "UNAVAILABLE" });
          const { diskBytes, dataBytes } = await engine.maintenance.status();
          assert.ok(diskBytes > 0 && dataBytes > 0, "the status can still be read");
        }
      } else
        assert.ok(
          operation === "read" ||
            operation === "remove" ||
            operation === "rename" ||
            operation === "open" ||
            operation === "syncDirectory",
        );
      await engine.close();
      const reopened = await open(directory, {});
      assert.equal((await reopened.get("before"))?.text(), "x");
      const { kvs } = await reopened.range({ prefix: "k" }, { keysOnly: true });
      const stored = new Set(kvs.map(({ key }) => Number(key.slice(1))));
      for (const i of acknowledged) assert.ok(stored.has(i), `k${i} was acknowledged`);
      for (const i of notApplied) assert.ok(!stored.has(i), `k${i} was reported as not applied`);
      await reopened.close();
    } finally {
      rmSync(directory, { recursive: true, force: true });
    }
  });
}

test("a bug during an iteration stops the node and fails every call, even those not yet reached", async () => {
  const directory = temporaryDirectory();
  try {
    let broken = false;
    const clock = createNodeClock();
    const engine = await open(directory, {
      environment: {
        clock: {
          ...clock,
          wallNow: () => {
            if (!broken) return clock.wallNow();
            broken = false;
            throw new TypeError("the clock is broken");
          },
        },
      },
    });
    // An extra iteration follows a term's first write, and must finish before the clock breaks.
    for (const value of ["0", "1"]) await engine.put("a", value);
    broken = true;
    const calls = [
      engine.getMany(["a"]),
      engine.put("b", "1"),
      engine.range({ all: true }),
      engine.listMembers(),
      engine.watch({ all: true }).ready(),
      engine.scan({ all: true }).ready(),
    ];
    for (const result of await Promise.allSettled(calls)) {
      assert.ok(
        result.status === "rejected" && EngineError.is(result.reason, "UNAVAILABLE"),
        "the call fails immediately, not at its deadline",
      );
      assert.equal(result.reason.mayHaveApplied, false);
    }
    assert.ok(engine.state.kind === "failed" && engine.state.error.code === "INTERNAL");
    await engine.close();
  } finally {
    rmSync(directory, { recursive: true, force: true });
  }
});

test("an in-flight range gets an error when its node fails", async () => {
  const directory = temporaryDirectory();
  const fileSystem = new FailingFileSystem();
  try {
    const engine = await open(directory, { fileSystem, node: { logSegmentBytes: 4 << 20, minSnapshotLogBytes: 64 << 20 } });
    for (let round = 0; round < 3; round++)
      await Promise.all(Array.from({ length: 10_000 }, (_, i) => engine.put(`k${round}/${i}`, "")));
    const ranges = Array.from({ length: 50 }, () =>
      engine.range({ all: true }, { keysOnly: true, sortBy: "modRevision", timeoutMs: Number.POSITIVE_INFINITY }),
    );
    fileSystem.fail("write", "EIO");
    await assert.rejects(engine.put("x", "1"), (error) => EngineError.is(error));
    const results = await Promise.allSettled(ranges);
    assert.ok(
      results.some((result) => result.status === "rejected" && EngineError.is(result.reason, "UNAVAILABLE")),
      "some range was still in flight",
    );
    await engine.close();
  } finally {
    rmSync(directory, { recursive: true, force: true });
  }
});

test(
  "close() returns in time even if the disk hangs and its thread cannot be terminated",
  { skip: process.platform === "win32" && "Windows has no FIFOs" },
  async () => {
    const directory = temporaryDirectory();
    const dataDir = join(directory, "data");
    const pipe = `${dataDir}.hang`;
    const engine = await Engine.open({
      dataDir,
      workerUrl: repoUrl("src/node/test/hanging/worker.ts"),
      closeTimeoutMs: 700,
    });
    await engine.put("a", "1");
    execFileSync("mkfifo", [pipe]);
    const writing = engine.put("b", "1").then(
      () => assert.fail("the write cannot have reached the disk"),
      (error: unknown) => assert.ok(EngineError.is(error, "CLOSED") && error.mayHaveApplied, String(error)),
    );
    const startedAt = performance.now();
    await engine.close();
    const elapsedMs = performance.now() - startedAt;
    await writing;
    assert.ok(elapsedMs < 4_000, `${elapsedMs} ms`);
    assert.equal(engine.state.kind, "closed");
    // Unblock the disk so that the threads exit.
    closeSync(openSync(pipe, constants.O_WRONLY | constants.O_NONBLOCK));
    rmSync(directory, { recursive: true, force: true });
  },
);
