/** Recovers from copies that were made file by file, and chunk by chunk, while a member was writing. */
import assert from "node:assert/strict";
import { closeSync, mkdirSync, openSync, readdirSync, readSync, rmSync, writeSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { EXIT } from "../../src/cli/exit.ts";
import { run } from "../../src/cli/test/run-cli.ts";
import { Engine, EngineError } from "../../src/index.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { firstIfShort } from "../support/depth.ts";

const ACCOUNTS = 20;
const PADDING = "x".repeat(50_000);
const CHUNK_BYTES = 256 * 1024;

/** Write number N sets `last` and one account to N in a transaction, so the value of `last` determines the whole state. */
class Writer {
  count = 0;
  readonly #engine: Engine;
  readonly writtenAt: number[] = [];

  constructor(engine: Engine) {
    this.#engine = engine;
  }

  async write(megabytes: number): Promise<void> {
    for (let i = 0; i < (megabytes * 1e6) / PADDING.length; i++) {
      const number = ++this.count;
      const account = { put: `account/${number % ACCOUNTS}`, value: `${number} ${PADDING}` };
      await this.#engine.txn({ success: [{ put: "last", value: String(number) }, account] });
      this.writtenAt[number] = Date.now();
    }
  }
}

interface Copier {
  /** Orders the names of a directory. */
  order(names: string[]): string[];
  beforeDirectory?(): Promise<void>;
  afterChunk?(name: string): Promise<void>;
}

async function copyDirectory(from: string, to: string, copier: Copier): Promise<void> {
  mkdirSync(to, { recursive: true, mode: 0o700 });
  const entries = new Map(readdirSync(from, { withFileTypes: true }).map((entry) => [entry.name, entry]));
  for (const name of copier.order([...entries.keys()].sort())) {
    try {
      if (entries.get(name)!.isFile()) await copyFile(join(from, name), join(to, name), () => copier.afterChunk?.(name));
      if (!entries.get(name)!.isDirectory()) continue;
      await copier.beforeDirectory?.();
      await copyDirectory(join(from, name), join(to, name), copier);
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== "ENOENT") throw error;
    }
  }
}

async function copyFile(from: string, to: string, afterChunk: () => unknown): Promise<void> {
  const source = openSync(from, "r");
  const target = openSync(to, "w");
  const chunk = new Uint8Array(CHUNK_BYTES);
  for (let bytes = CHUNK_BYTES; bytes === CHUNK_BYTES; await afterChunk()) {
    bytes = readSync(source, chunk);
    writeSync(target, chunk, 0, bytes);
  }
  closeSync(source);
  closeSync(target);
}

/** Asserts that the directory has the state after some write, and returns that write's number. */
async function readState(dataDir: string): Promise<number> {
  const engine = await Engine.open({ dataDir, name: "n1" });
  try {
    const last = Number((await engine.get("last"))!.text());
    for (let number = Math.max(1, last - ACCOUNTS + 1); number <= last; number++)
      assert.equal((await engine.get(`account/${number % ACCOUNTS}`))!.text(), `${number} ${PADDING}`);
    return last;
  } finally {
    await engine.close();
  }
}

async function withWriter(body: (writer: Writer, dataDir: string, engine: Engine) => Promise<void>): Promise<void> {
  const dataDir = join(temporaryDirectory(), "data");
  const engine = await Engine.open({ dataDir, name: "n1", unsafeNoFsync: true });
  try {
    await body(new Writer(engine), dataDir, engine);
  } finally {
    await engine.close();
  }
}

const COPIERS: Record<string, (writer: Writer) => Copier> = {
  "whose log ends before its store": (writer) => ({ order: (names) => names, beforeDirectory: () => writer.write(10) }),
  "whose log starts after its store": (writer) => {
    let hasWritten = false;
    const afterChunk = async (name: string): Promise<void> => {
      if (name !== "identity" || hasWritten) return;
      hasWritten = true;
      await writer.write(30);
    };
    return { order: (names) => names.toReversed(), afterChunk };
  },
  "whose log was written faster than it was read": (writer) => {
    let megabytes = 10;
    const afterChunk = async (name: string): Promise<void> => {
      if (name.endsWith(".log") && megabytes-- > 0) await writer.write(1);
    };
    return { order: (names) => names, afterChunk };
  },
};

for (const [description, createCopier] of firstIfShort(Object.entries(COPIERS)))
  test(`a copy ${description} yields an earlier state, its time, and higher tokens`, () =>
    withWriter(async (writer, dataDir, engine) => {
      await writer.write(13);
      const before = writer.count;
      const from = join(temporaryDirectory(), "copy");
      await copyDirectory(dataDir, from, createCopier(writer));
      const { revision } = await engine.put("token", "");

      const recovered = await Engine.recover({ from, hotCopy: true });
      const last = await readState(from);
      // The store trails the log by a batch of 4 MiB, and the next may be in progress.
      assert.ok(last > before - 9e6 / PADDING.length, `write ${last}, and the copy began after ${before}`);
      assert.ok(Math.abs(recovered.writtenAt!.getTime() - writer.writtenAt[last]!) < 5_000);
      assert.ok(recovered.revision > revision);
    }));

test("a copy of an idle member loses nothing", () =>
  withWriter(async (writer, dataDir) => {
    for (const megabytes of [0.1, 5]) {
      await writer.write(megabytes);
      const from = join(temporaryDirectory(), "copy");
      await copyDirectory(dataDir, from, { order: (names) => names });
      await Engine.recover({ from, hotCopy: true });
      assert.equal(await readState(from), writer.count);
    }
  }));

test("a copy is still CORRUPT until the operator runs the command that the error names", () =>
  withWriter(async (writer, dataDir) => {
    await writer.write(13);
    const from = join(temporaryDirectory(), "copy");
    await copyDirectory(dataDir, from, { order: (names) => names, beforeDirectory: () => writer.write(10) });
    const namesCommand = (error: unknown): boolean => EngineError.is(error, "CORRUPT") && error.message.includes("--hot-copy");
    await assert.rejects(Engine.open({ dataDir: from, name: "n1" }), namesCommand);
    await assert.rejects(Engine.recover({ from }), namesCommand);

    const { code, stderr } = await run(["recover", "--from-survivor", from, "--hot-copy", "--yes"]);
    assert.equal(code, EXIT.ok, stderr);
    assert.match(stderr, /consistent state with 21 keys, last written at \d{4}-.*Z\. All later writes are lost/);
    await readState(from);
  }));

test("a copy that lacks live records is rejected, and stays as it was", () =>
  withWriter(async (writer, dataDir, engine) => {
    await engine.put("only in the first segment", "");
    await writer.write(20);
    const from = join(temporaryDirectory(), "copy");
    await copyDirectory(dataDir, from, { order: (names) => names });
    const store = join(
      from,
      readdirSync(from).find((name) => name.startsWith("store-"))!,
    );
    const segments = readdirSync(store).filter((name) => name.endsWith(".records"));
    for (const name of segments.sort().slice(0, -1)) rmSync(join(store, name));
    const files = readdirSync(from, { recursive: true }).filter((name) => !name.includes("lock"));

    await assert.rejects(Engine.recover({ from, hotCopy: true }), { code: "CORRUPT", message: /no complete state/ });
    assert.deepEqual(
      readdirSync(from, { recursive: true }).filter((name) => !name.includes("lock")),
      files,
    );
  }));

test("a wrong directory is not taken for an incomplete copy", async () => {
  const recovery = Engine.recover({ from: temporaryDirectory(), hotCopy: true });
  await assert.rejects(recovery, { code: "INVALID_ARGUMENT", message: /not a copy of a data directory/ });
});
