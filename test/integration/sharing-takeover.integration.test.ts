/** What may happen to a shared data directory, and on Windows to its pipe, between one host and the next. */
import assert from "node:assert/strict";
import { spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import {
  copyFileSync,
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  realpathSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { createServer } from "node:net";
import path from "node:path";
import { test, type TestContext } from "node:test";
import { crc32 } from "node:zlib";
import { Engine } from "d-engine";
import { TAKEOVER_WARNING_MS } from "../../src/client/limits.ts";
import { privatePipePath } from "../../src/host/ipc/node-private-pipe.ts";
import { BUSY_FILE_WAIT_MS } from "../../src/host/limits.ts";
import { freePorts } from "../../src/host/network/node-free-ports.ts";
import { holdFile } from "../../src/host/test/busy-file.ts";
import { until } from "../../src/host/test/until.ts";
import { DIRECTORY_VERSION, SMALL_FILE_HEADER_BYTES } from "../../src/storage/small-file.ts";
import { startSharing } from "../support/sharing.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

const root = temporaryDirectory();
const newDirectory = (): string => mkdtempSync(path.join(root, "data-"));
const TIMEOUT = { timeout: 120_000 };

async function open(t: TestContext, dataDir: string): Promise<Engine> {
  const engine = await Engine.open({ dataDir, timeoutMs: 60_000 });
  t.after(() => engine.close());
  return engine;
}

const isData = (file: string): boolean => !/^(?:lock|processes)/.test(path.basename(file));
/** Without its origin, a copy looks like a disk that was rolled back, which the host does not notice by itself. */
const copyData = (from: string, to: string): void =>
  cpSync(from, to, { recursive: true, filter: (file) => isData(file) && path.basename(file) !== "origin" });

/** rmSync() returns early and without an error if a closing host deletes one of the entries first. */
function remove(file: string): void {
  do rmSync(file, { recursive: true, force: true, maxRetries: 20 });
  while (existsSync(file));
}

function replaceData(dataDir: string, source?: string): void {
  for (const name of readdirSync(dataDir).filter(isData)) remove(path.join(dataDir, name));
  if (source !== undefined) copyData(source, dataDir);
}

/** Like restoring a copy that was made while the engine was already attached. */
function rollBackWithinLineage(dataDir: string): void {
  const lineage = readFileSync(path.join(dataDir, "lineage"));
  replaceData(dataDir, original);
  writeFileSync(path.join(dataDir, "lineage"), lineage);
}

async function createData(): Promise<string> {
  const dataDir = newDirectory();
  const engine = await Engine.open({ dataDir, thread: "inline", timeoutMs: 60_000 });
  await engine.put("k", "old");
  await engine.close();
  return dataDir;
}

const [original, unrelated] = [await createData(), await createData()];

/** Blocks this thread, so that its engine cannot take over meanwhile. */
function blockUntil(isDone: () => boolean): void {
  const deadline = performance.now() + 60_000;
  while (!isDone()) {
    assert.ok(performance.now() < deadline, "timed out");
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 10);
  }
}

/** Calls `change` after the host has closed and before the attached engine notices, which must then fail. */
async function assertFailsAfter(t: TestContext, found: RegExp, change: (dataDir: string) => void): Promise<string> {
  const dataDir = newDirectory();
  copyData(original, dataDir);
  const host = await startSharing(t, { dataDir });
  const engine = await open(t, dataDir);
  const lock = await engine.lock("lock", { leaseTtlMs: 3_600_000 });
  host.request({ kind: "close" }).catch(() => {});
  const isLocked = (name: string): boolean => name.startsWith("lock");
  blockUntil(
    () => ![dataDir, path.join(dataDir, "processes")].some((each) => existsSync(each) && readdirSync(each).some(isLocked)),
  );
  change(dataDir);
  await assert.rejects(engine.put("k", "new"), { code: "UNAVAILABLE", message: found });
  assert.equal(engine.state.kind === "failed" && engine.state.error.code, "INCOMPATIBLE");
  assert.equal(engine.health().live, false);
  await until(() => lock.signal.aborted);
  await engine.close();
  return dataDir;
}

test("a process stays ready during a takeover, unless that is slow", TIMEOUT, async (t) => {
  const dataDir = newDirectory();
  const host = await startSharing(t, { dataDir });
  const engine = await open(t, dataDir);
  await engine.put("k", "v");
  const startedAt = performance.now();
  let hasBegun = false;
  for await (const { kind } of engine.watchState()) {
    const { ready, reasons } = engine.health();
    assert.ok(ready || performance.now() - startedAt >= TAKEOVER_WARNING_MS, reasons.join());
    if (kind !== "ready") hasBegun = true;
    else if (hasBegun) break;
    else host.request({ kind: "close" }).catch(() => {});
  }
});

const UNLESS_WINDOWS = {
  ...TIMEOUT,
  skip: process.platform === "win32" && "Windows may defer the deletion of a directory that is open",
};

test("a takeover fails if the directory was deleted", UNLESS_WINDOWS, async (t) => {
  assert.ok(!existsSync(await assertFailsAfter(t, /found no directory/, remove)));
});

/** @guarantee shared-directories */
test("a takeover fails if the directory was replaced by a copy", UNLESS_WINDOWS, async (t) => {
  await assertFailsAfter(t, /found another directory/, (dataDir) => {
    const copy = newDirectory();
    copyData(dataDir, copy);
    remove(dataDir);
    copyData(copy, dataDir);
  });
});

test("a takeover starts no new cluster in a directory that was emptied", TIMEOUT, async (t) => {
  assert.deepEqual(readdirSync(await assertFailsAfter(t, /found no data/, replaceData)), []);
});

test("a takeover fails on a directory that only a later version can read", TIMEOUT, async (t) => {
  await assertFailsAfter(t, /version/, (dataDir) => {
    const file = path.join(dataDir, "identity");
    const bytes = readFileSync(file);
    bytes.writeUInt32LE(DIRECTORY_VERSION + 1, 4);
    bytes.writeUInt32LE(crc32(bytes.subarray(SMALL_FILE_HEADER_BYTES), crc32(bytes.subarray(0, 12))), 12);
    writeFileSync(file, bytes);
  });
});

test("a takeover that finds its port in use says so, and succeeds once the port is free", TIMEOUT, async (t) => {
  const [port] = await freePorts(1);
  const options = { dataDir: newDirectory(), name: "a", bootstrap: { a: `127.0.0.1:${port}` }, log: () => {} };
  const peer = { listen: options.bootstrap.a };
  const host = await startSharing(t, { ...options, peer });
  await using engine = await Engine.open({ ...options, peer, timeoutMs: 60_000 });
  await engine.put("k", "v");
  host.request({ kind: "close" }).catch(() => {});
  blockUntil(() => !readdirSync(options.dataDir).some((name) => name.startsWith("lock")));
  const squatter = createServer().listen(port, "127.0.0.1");
  t.after(() => squatter.close());
  await until(() => /reopening, because of IN_USE/.test(engine.health().reasons.join()));
  assert.equal(engine.health().live, true);
  squatter.close();
  assert.equal((await engine.get("k"))?.text(), "v");
});

test("a takeover fails on the files of another cluster", TIMEOUT, async (t) => {
  await assertFailsAfter(t, /found cluster/, (dataDir) => replaceData(dataDir, unrelated));
});

/** @guarantee shared-directories */
test("a takeover fails on older files, and applies no pending write to them", TIMEOUT, async (t) => {
  const restored = await assertFailsAfter(t, /found revision 2 /, rollBackWithinLineage);
  assert.equal((await (await open(t, restored)).get("k"))?.text(), "old");
});

const importEngine = `const { Engine } = await import(${JSON.stringify(import.meta.resolve("d-engine"))});`;

test("an engine does not attach to older files on which a new host has passed its revision", TIMEOUT, async (t) => {
  await assertFailsAfter(t, /found revision 2 /, (dataDir) => {
    rollBackWithinLineage(dataDir);
    const done = path.join(newDirectory(), "done");
    const script = `${importEngine}
      const engine = await Engine.open(${JSON.stringify({ dataDir, timeoutMs: 60_000 })});
      await Promise.all(Array.from({ length: 10 }, () => engine.put("k", "other")));
      (await import("node:fs")).writeFileSync(${JSON.stringify(done)}, "");`;
    const child = spawn(process.execPath, ["--input-type=module", "-e", script], { stdio: "ignore" });
    t.after(() => child.kill("SIGKILL") && once(child, "exit"));
    blockUntil(() => existsSync(done));
  });
});

test("a takeover fails on an older copy that an earlier host has taken past the engine's revision", TIMEOUT, async (t) => {
  const diverged = newDirectory();
  copyData(original, diverged);
  const other = await open(t, diverged);
  await Promise.all(Array.from({ length: 10 }, () => other.put("k", "other")));
  await other.close();
  await assertFailsAfter(t, /found an older copy/, (dataDir) => replaceData(dataDir, diverged));
});

// Only Windows shares through named pipes. Elsewhere these are not declared, because a skipped test fails the merge check.
if (process.platform === "win32") {
  /** @guarantee shared-directories */
  test("a process with another profile cannot attach", TIMEOUT, async (t) => {
    const dataDir = newDirectory();
    await open(t, dataDir);
    const script = `process.env.USERPROFILE = ${JSON.stringify(newDirectory())}; ${importEngine}
    await Engine.open(${JSON.stringify({ dataDir })}).then((engine) => engine.close(), (error) => console.log(error.code, error.message));`;
    assert.match(String(spawnSync(process.execPath, ["--input-type=module", "-e", script]).stdout), /^IN_USE .* another user/);
  });

  test("a copy of a directory does not lead to the original's pipe", TIMEOUT, async (t) => {
    const [dataDir, copy] = [newDirectory(), newDirectory()];
    await (await open(t, dataDir)).put("k", "");
    mkdirSync(path.join(copy, "processes"));
    copyFileSync(path.join(dataDir, "processes/node.sock"), path.join(copy, "processes/node.sock"));
    assert.equal(await (await open(t, copy)).get("k"), undefined);
  });

  test("a program that holds the pipe's file does not stall the node", TIMEOUT, async (t) => {
    const dataDir = newDirectory();
    await (await startSharing(t, { dataDir })).kill();
    t.after(holdFile(path.join(dataDir, "processes/node.sock")));
    const engine = await open(t, dataDir);
    await engine.waitReady();
    for (const end = performance.now() + 1_000; performance.now() < end;) {
      const startedAt = performance.now();
      await engine.count({ all: true });
      assert.ok(performance.now() - startedAt < BUSY_FILE_WAIT_MS * 0.9);
    }
  });

  for (const responseBytes of [0, 64]) {
    test(`an impostor on a dead host's pipe that sends ${responseBytes} bytes gets only a nonce`, TIMEOUT, async (t) => {
      const dataDir = newDirectory();
      await (await startSharing(t, { dataDir })).kill();
      const directory = realpathSync.native(path.join(dataDir, "processes"));
      let receivedBytes = 0;
      const impostor = createServer((socket) => {
        socket.on("error", () => {}).on("data", (bytes) => (receivedBytes += bytes.length));
        if (responseBytes > 0) socket.write(Buffer.alloc(responseBytes));
      }).listen(privatePipePath(`${readFileSync(path.join(directory, "node.sock"), "latin1")} ${directory.toLowerCase()}`));
      t.after(() => void impostor.close());
      await (await open(t, dataDir)).put("k", "v");
      assert.equal((await (await open(t, dataDir)).get("k"))?.text(), "v");
      assert.equal(receivedBytes, 32);
    });
  }
}
