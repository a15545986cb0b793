/** Storage backends through the public API and the CLI, on real files. */
import assert from "node:assert/strict";
import {
  chownSync,
  closeSync,
  openSync,
  readFileSync,
  readdirSync,
  renameSync,
  rmSync,
  symlinkSync,
  writeFileSync,
  writeSync,
} from "node:fs";
import path from "node:path";
import { test } from "node:test";
import { pathToFileURL } from "node:url";
import { build } from "esbuild";
import { Engine, type EngineOptions, type LogRecord } from "d-engine";
import { CliProcess, startServer } from "../../src/cli/test/processes.ts";
import { run } from "../../src/cli/test/run-cli.ts";
import { freePorts } from "../../src/host/network/node-free-ports.ts";
import { until } from "../../src/host/test/until.ts";
import { CLI, ROOT, readText, repoPath } from "../support/paths.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { run as runProgram, runNode, write } from "../support/toolchain.ts";
import { firstIfShort, unlessShort } from "../support/depth.ts";

const TIMEOUT = { timeout: 120_000 };
const newDirectory = (): string => path.join(temporaryDirectory(), "data");
const open = (options: EngineOptions): Promise<Engine> => Engine.open({ log: () => {}, timeoutMs: 60_000, ...options });
const recordStoreOf = async (engine: Engine): Promise<string | undefined> => (await engine.maintenance.status()).recordStore;

/** Writes a backend whose files no other one finds. */
function writeModule(subdirectory: string, exports = ""): { readonly module: string } {
  const module = path.join(temporaryDirectory(), "store.mjs");
  const source = `import { openSegmentRecordStore } from "${pathToFileURL(repoPath("dist/storage.js")).href}";
    export default (path, options) => openSegmentRecordStore(path + "/${subdirectory}" + (options?.suffix ?? ""));
    ${exports}`;
  writeFileSync(module, source);
  return { module };
}

async function createDirectory(recordStore: EngineOptions["recordStore"]): Promise<string> {
  const dataDir = newDirectory();
  await using engine = await open({ dataDir, recordStore });
  await engine.put("config", "kept");
  return dataDir;
}

async function assertKept(options: EngineOptions, recordStore: string): Promise<void> {
  await using engine = await open(options);
  assert.equal((await engine.get("config"))?.text(), "kept");
  assert.equal(await recordStoreOf(engine), recordStore);
}

for (const thread of firstIfShort(["worker", "inline"] as const)) {
  test(`a directory moves between any two backends, with its history, leases and jobs (${thread})`, TIMEOUT, async () => {
    const dataDir = newDirectory();
    const [a, b] = [writeModule("a", 'export const name = "a";'), writeModule("b")];
    const names = ["segments", "sqlite", "a", pathToFileURL(b.module).href, "sqlite", "segments", "a", "a", "segments"];
    const settings = [
      "segments",
      "sqlite",
      a,
      b,
      "sqlite",
      "segments",
      a,
      { ...a, options: { suffix: "2" } },
      "segments",
    ] as const;
    let first: { readonly memberId: string; readonly revision: number } | undefined;
    for (const [at, recordStore] of settings.entries()) {
      const logs: LogRecord[] = [];
      await using engine = await open({ dataDir, recordStore, thread, history: "forever", log: (each) => logs.push(each) });
      assert.equal(await recordStoreOf(engine), names[at]);
      const moves = logs.filter(({ message }) => message === "moved data to another record store").map(({ fields }) => fields);
      assert.deepEqual(moves, at === 0 ? [] : [{ from: names[at - 1], to: names[at], percent: 100 }]);
      const { revision } = await engine.put("round", String(at));
      if (first === undefined) {
        await engine.put("leased", "", { lease: await engine.lease({ ttlMs: 600_000, keepAlive: false }) });
        // This is enough for a checkpoint.
        for (let value = 0; value < 12; value++) await engine.put(`large/${value}`, new Uint8Array(500_000).fill(value));
      }
      first ??= { memberId: engine.memberId, revision };
      await engine.queue("mail").add(at);
      assert.equal(engine.memberId, first.memberId);
      assert.equal((await engine.get("round", { revision: first.revision }))?.text(), "0");
      assert.deepEqual((await engine.get("large/7"))?.value, new Uint8Array(500_000).fill(7));
      assert.notEqual((await engine.get("leased"))?.lease, undefined);
      assert.equal((await engine.queue("mail").getCounts()).waiting, at + 1);
    }
    assert.deepEqual(
      readdirSync(dataDir).filter((name) => /^(?:log-|module-|backend|reserve)/.test(name)),
      [],
    );
  });
}

test("without the option a directory keeps its backend, and a variable chooses one", TIMEOUT, async () => {
  const dataDir = await createDirectory(writeModule("a", 'export const name = "a";'));
  await assertKept({ dataDir }, "a");
  await using engine = await Engine.open({ dataDir, log: () => {}, env: { D_ENGINE_RECORD_STORE: "sqlite" } });
  assert.equal(await recordStoreOf(engine), "sqlite");
  assert.match(await engine.metrics(), /^d_engine_record_store_info\{name="sqlite"\} 1$/m);
  await assert.rejects(Engine.open({ dataDir, env: { D_ENGINE_RECORD_STORE: "sqlit" } }), {
    message: /must be segments, sqlite or/,
  });
});

test("a missing or edited module is named and never called corrupt, and a moved one is found by its name", TIMEOUT, async () => {
  const { module } = writeModule("a");
  const url = pathToFileURL(module).href;
  const dataDir = await createDirectory({ module });
  const source = readFileSync(module, "utf8");
  const isNamed = ({ code, message }: { code: string; message: string }): boolean =>
    code === "INCOMPATIBLE" && message.includes(url) && !/corrupt/i.test(message);
  writeFileSync(module, source.replace('"/a"', '"/edited"'));
  await assert.rejects(open({ dataDir, recordStore: { module } }), isNamed);
  writeFileSync(module, `${source} export const name = "${url}";`);
  const moved = path.join(temporaryDirectory(), "moved.mjs");
  renameSync(module, moved);
  for (const recordStore of [undefined, "segments", "sqlite", writeModule("b")] as const)
    await assert.rejects(open({ dataDir, recordStore }), isNamed);
  assert.ok(runProgram(ROOT, process.execPath, [CLI, "survivor", "inspect", dataDir]).output.includes(url));
  await assertKept({ dataDir, recordStore: { module: moved } }, url);
  await assertKept({ dataDir }, url);
});

test("a module whose file now has another name or another encoding is not called corrupt", TIMEOUT, async () => {
  const { module } = writeModule("a", 'export const name = "first";');
  const dataDir = await createDirectory({ module });
  const source = readFileSync(module, "utf8");
  const reversing = `import { openSegmentRecordStore } from "${pathToFileURL(repoPath("dist/storage.js")).href}";
    export default async (path) => {
      const store = await openSegmentRecordStore(path + "/a");
      const get = store.get.bind(store);
      return Object.assign(store, { get: async (key) => (await get(key))?.reverse() });
    };`;
  for (const [name, message] of [
    ["second", /needs the record store first, .*store\.mjs no longer exports that name/],
    ["first", /needs the record store first, .* has changed how it stores data/],
  ] as const) {
    writeFileSync(module, `${reversing} export const name = "${name}";`);
    await assert.rejects(open({ dataDir, recordStore: { module } }), { code: "INCOMPATIBLE", message });
  }
  writeFileSync(module, source);
  await assertKept({ dataDir }, "first");
});

test("a module that gains a name keeps its data", TIMEOUT, async () => {
  const { module } = writeModule("a");
  const dataDir = await createDirectory({ module });
  writeFileSync(module, `${readFileSync(module, "utf8")} export const name = "a";`);
  await assertKept({ dataDir, recordStore: { module } }, "a");
});

test(
  "root does not run the module that another user's directory names",
  { skip: process.geteuid?.() !== 0 && "requires root" },
  async () => {
    const dataDir = await createDirectory(writeModule("a"));
    chownSync(dataDir, 65_534, 65_534);
    await assert.rejects(Engine.recover({ from: dataDir }), {
      code: "INCOMPATIBLE",
      message: /run this as the directory's owner/,
    });
  },
);

test("a runtime without node:sqlite says so", TIMEOUT, async () => {
  const dataDir = await createDirectory("sqlite");
  const script = `const { Engine } = await import("d-engine");
    for (const recordStore of ["sqlite", undefined])
      await Engine.open({ dataDir: process.argv[1], recordStore, thread: "inline" }).catch((error) => console.log(error.code, error.message));`;
  const output = runNode(ROOT, "--no-experimental-sqlite", "--input-type=module", "-e", script, dataDir);
  assert.match(output, /^INVALID_ARGUMENT .*disabled in this runtime\nINCOMPATIBLE .*disabled in this runtime\n/);
});

/** @guarantee corruption-detection */
test("a value that has changed in a SQLite file is CORRUPT, although SQLite does not notice", TIMEOUT, async () => {
  const dataDir = await createDirectory("sqlite");
  const file = path.join(
    dataDir,
    readdirSync(dataDir).find((name) => name.startsWith("log-"))!,
    "records.sqlite",
  );
  const overwrite = (position: number): void => {
    const descriptor = openSync(file, "r+");
    writeSync(descriptor, "lost", position);
    closeSync(descriptor);
  };
  overwrite(readFileSync(file).indexOf("kept"));
  await assert.rejects(open({ dataDir }), { code: "CORRUPT", message: /checksum mismatch/ });
  overwrite(0);
  await assert.rejects(open({ dataDir }), { code: "CORRUPT", message: /not a database/ });
});

for (const file of ["records.sqlite", "records.sqlite-wal"]) {
  const options = { ...TIMEOUT, skip: process.platform === "win32" && "an open file cannot be deleted" };
  test(`no write is acknowledged once the log's ${file} has been deleted`, options, async () => {
    const dataDir = newDirectory();
    await using engine = await open({ dataDir, recordStore: "sqlite" });
    await engine.put("config", "kept");
    const log = readdirSync(dataDir).find((name) => name.startsWith("log-"))!;
    rmSync(path.join(dataDir, log, file));
    await assert.rejects(engine.put("config", "lost"), { message: /disk failure: .* \(the file is missing/ });
  });
}

test(
  "SQLite opens no temporary file, which would fail on a read-only root file system",
  { ...TIMEOUT, skip: process.platform !== "linux" && "requires /proc" },
  () => {
    // A large batch yields within its transaction, and such a file stays open until the commit.
    const script = `import { readdirSync, readlinkSync } from "node:fs";
      import { openSqliteRecordStore } from "d-engine/storage";
      const store = await openSqliteRecordStore(process.argv[1]);
      const watch = () => {
        for (const descriptor of readdirSync("/proc/self/fd")) {
          try {
            console.log(readlinkSync("/proc/self/fd/" + descriptor));
          } catch {}
        }
        setImmediate(watch).unref();
      };
      watch();
      const keys = Array.from({ length: 2048 }, (_, at) => new Uint8Array(Uint32Array.of(at).buffer));
      for (const fill of [1, 2])
        await store.write({ puts: keys.map((key) => [key, new Uint8Array(4000).fill(fill)]), deletes: [] });
      await store.close();`;
    const openFiles = runNode(ROOT, "--input-type=module", "-e", script, newDirectory());
    assert.match(openFiles, /records\.sqlite-wal$/m);
    assert.doesNotMatch(openFiles, /\(deleted\)$/m);
  },
);

test("serve takes a flag, and the status, the doctor, snapshots and recovery work on SQLite", TIMEOUT, async (t) => {
  const { program, address, directory } = await startServer(t, ["--record-store", "sqlite"]);
  const cli = async (...args: string[]): Promise<string> => {
    const { code, stdout, stderr } = await run(args, { environment: { D_ENGINE_ENDPOINTS: address } });
    assert.equal(code, 0, stdout + stderr);
    return stdout;
  };
  const [dataDir, snapshot] = [path.join(directory, "data"), path.join(directory, "snapshot.db")];
  await cli("put", "config", "kept");
  assert.match(await cli("status"), /record store +sqlite/);
  assert.match(await cli("doctor", "--fail-on", "critical"), /examined 1 of 1/);
  await cli("snapshot", "save", snapshot);
  program.child.kill("SIGKILL");
  await program.exited;
  assert.match(await cli("survivor", "inspect", dataDir), /default/);
  await cli("recover", "--from-survivor", dataDir, "--yes");
  await assertKept({ dataDir }, "sqlite");
  await assertKept(
    {
      dataDir: path.join(
        dataDir,
        readdirSync(dataDir).find((name) => name.startsWith("before-"))!,
      ),
    },
    "sqlite",
  );
  const restored = newDirectory();
  await Engine.restore({ from: snapshot, dataDir: restored });
  await assertKept({ dataDir: restored, recordStore: "sqlite" }, "sqlite");
});

test("a kill during a move leaves the data, whichever backend the next start asks for", TIMEOUT, async (t) => {
  const dataDir = await createDirectory("segments");
  {
    await using engine = await open({ dataDir });
    for (let value = 0; value < 20; value++) await engine.put(`large/${value}`, new Uint8Array(500_000));
  }
  let current = "segments";
  for (const delayMs of [15, 80, ...unlessShort([0, 40, 130, 200])]) {
    const target = current === "sqlite" ? "segments" : "sqlite";
    const args = ["serve", "--data-dir", dataDir, "--record-store", target, "--listen-client-urls", "http://127.0.0.1:0"];
    const server = new CliProcess(t, args);
    await server.waitForOutput(/moving data to another record store/);
    setTimeout(() => server.child.kill("SIGKILL"), delayMs);
    await server.exited;
    current = delayMs % 40 === 0 ? target : current;
    await assertKept({ dataDir, recordStore: current as "sqlite" }, current);
  }
});

test("processes share a directory on SQLite, and one without the option takes over", TIMEOUT, async (t) => {
  const dataDir = newDirectory();
  const script = `const { Engine } = await import("d-engine");
    await Engine.open({ dataDir: process.argv[1], recordStore: "sqlite" });
    setInterval(() => console.log("open"), 10);`;
  const program = new CliProcess(t, ["--input-type=module", "-e", script, dataDir], { command: [process.execPath], cwd: ROOT });
  await program.waitForOutput(/^open$/m);
  await assert.rejects(open({ dataDir, recordStore: "segments" }), { message: /different recordStore/ });
  await using attached = await open({ dataDir });
  await attached.put("config", "kept");
  program.child.kill("SIGKILL");
  await program.exited;
  assert.equal((await attached.get("config"))?.text(), "kept");
  assert.equal(await recordStoreOf(attached), "sqlite");
});

test("replicas with different backends find each other, and continue from their backup", TIMEOUT, async (t) => {
  const root = temporaryDirectory();
  const url = pathToFileURL(path.join(root, "bucket")).href;
  const ports = await freePorts(3);
  const start = async (slot: number, recordStore: EngineOptions["recordStore"]): Promise<Engine> => {
    const peer = { listen: `127.0.0.1:${ports[slot]}`, joinKey: "k".repeat(32) };
    const common = { role: "voter", discovery: url, backup: { url }, closeTimeoutMs: 60_000 } as const;
    const engine = await open({ ...common, dataDir: path.join(root, `data-${slot}`), peer, recordStore });
    t.after(() => engine.close({ leave: false }));
    return engine;
  };
  const module = writeModule("a", 'export const name = "a";');
  const replicas = await Promise.all([start(0, "sqlite"), start(1, module)]);
  await replicas[0].put("config", "kept");
  const listStores = async (): Promise<string> =>
    (await replicas[0].maintenance.getDiagnostics()).members
      .map(({ report }) => report?.recordStore ?? "")
      .toSorted()
      .join();
  await until(async () => (await listStores()) === "a,sqlite");
  await Promise.all(replicas.map((replica) => replica.close()));
  for (const [slot, recordStore, name] of [
    [2, "sqlite", "sqlite"],
    [0, module, "a"],
  ] as const) {
    const next = await start(slot, recordStore);
    assert.equal((await next.get("config"))?.text(), "kept");
    assert.equal(await recordStoreOf(next), name);
    await next.close();
  }
});

test("a bundled application uses SQLite and a module", TIMEOUT, async () => {
  const outdir = temporaryDirectory();
  const contents = `import { Engine } from "d-engine";
    for (const recordStore of ["sqlite", ${JSON.stringify(writeModule("a", 'export const name = "a";'))}]) {
      const engine = await Engine.open({ dataDir: "data", recordStore, log() {} });
      console.log(await engine.increment("starts"), (await engine.maintenance.status()).recordStore);
      await engine.close();
    }`;
  const outfile = path.join(outdir, "application.mjs");
  await build({
    stdin: { contents, resolveDir: ROOT },
    bundle: true,
    platform: "node",
    format: "esm",
    outfile,
    logLevel: "error",
  });
  for (const name of ["worker.mjs", "disk-worker.mjs"])
    writeFileSync(path.join(outdir, name), readFileSync(repoPath(`dist/${name}`)));
  assert.equal(runNode(outdir, outfile), "1 sqlite\n2 a\n");
});

test("the guide's adapter runs, and passes the suite's crash test", TIMEOUT, () => {
  const directory = temporaryDirectory();
  const blocks = readText("docs/storage.md").matchAll(/^```js\n\/\/ (\S+)\n([^]*?)^```/gm);
  write(directory, { ...Object.fromEntries([...blocks].map(([, name, code]) => [name!, code!])), "node_modules/.keep": "" });
  symlinkSync(ROOT, path.join(directory, "node_modules/d-engine"), "junction");
  assert.match(runNode(directory, "main.mjs"), /^compressed-sqlite$/m);
  // The whole suite would spend most of a minute compressing.
  assert.match(
    runNode(directory, "--test-name-pattern=killed", "--test-reporter=tap", "compressed-store.test.mjs"),
    /^# pass 1$/m,
  );
});
