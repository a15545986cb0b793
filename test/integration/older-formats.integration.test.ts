/** Data and peers of an older format or feature level are rejected, and the data is left as it is (decision 124). */
import assert from "node:assert/strict";
import { existsSync, readdirSync, readFileSync, statSync, writeFileSync, mkdirSync } from "node:fs";
import path from "node:path";
import { after, test } from "node:test";
import { pathToFileURL } from "node:url";
import { crc32 } from "node:zlib";
import { Engine, type EngineOptions } from "d-engine";
import { TestMember } from "../../src/transport/test/test-member.ts";
import { decodeJoinResponse } from "../../src/node/frames/join-frames.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { freeAddresses } from "../../src/host/test/free-addresses.ts";
import { buildEdited } from "../simulation/mutants/mutant-bundle.ts";
import { until } from "../../src/host/test/until.ts";

const REJECTION = { code: "INCOMPATIBLE", message: /earlier development build.*empty data directory.*d-engine export/ };

/** A build whose only feature level is 1. It has no worker files, so it runs inline. */
const levelOne = await buildEdited(
  [
    { file: "core/feature-levels.ts", find: "FEATURE_LEVEL_MIN = 2", replace: "FEATURE_LEVEL_MIN = 1" },
    { file: "core/feature-levels.ts", find: "FEATURE_LEVEL_MIN + FEATURE_LEVELS.length - 1", replace: "1" },
  ],
  "src/index.ts",
);
after(levelOne.close);
const { Engine: LevelOneEngine } = (await import(pathToFileURL(levelOne.file).href)) as { readonly Engine: typeof Engine };

/** Returns the contents of all files except Windows' lock files, by path. */
function readFiles(directory: string): Map<string, Buffer> {
  const paths = readdirSync(directory, { recursive: true, encoding: "utf8" }).map((name) => path.join(directory, name));
  const files = paths.filter((file) => !path.basename(file).startsWith("lock") && statSync(file).isFile());
  return new Map(files.map((file) => [file, readFileSync(file)]));
}

test("an older data directory is rejected untouched", async () => {
  const dataDir = temporaryDirectory();
  await using engine = await Engine.open({ dataDir, thread: "inline" });
  await engine.put("key", "value");
  await engine.close();
  const identity = readFileSync(path.join(dataDir, "identity"));
  identity.writeUInt32LE(3, 4);
  identity.writeUInt32LE(crc32(identity.subarray(16), crc32(identity.subarray(0, 12))), 12);
  writeFileSync(path.join(dataDir, "identity"), identity);
  const before = readFiles(dataDir);
  const peer = { listen: "127.0.0.1:0" };
  await assert.rejects(Engine.open({ dataDir }), REJECTION);
  await assert.rejects(Engine.open({ dataDir, thread: "inline", peer, join: ["127.0.0.1:1"], ifWiped: "replace" }), REJECTION);
  await assert.rejects(Engine.recover({ from: dataDir, dataDir }), REJECTION);
  assert.deepEqual(readFiles(dataDir), before);
});

test("an older snapshot file or continuous backup is rejected untouched", async () => {
  const [root, bucket] = [temporaryDirectory(), temporaryDirectory()];
  const backup = { url: pathToFileURL(bucket).href };
  await using engine = await Engine.open({ dataDir: path.join(root, "source"), backup });
  await engine.put("key", "value");
  await engine.close();
  for (const [file, bytes] of readFiles(bucket)) writeFileSync(file, bytes.fill(3, 4, 5));
  const before = readFiles(bucket);
  const [snapshot, dataDir] = [path.join(root, "snapshot"), path.join(root, "restored")];
  writeFileSync(snapshot, "dbak\x01".padEnd(544, "\0"));
  await assert.rejects(Engine.restore({ from: snapshot, dataDir }), REJECTION);
  await assert.rejects(Engine.restore({ from: backup, dataDir }), REJECTION);
  assert.deepEqual(readFiles(bucket), before);
  assert.ok(!existsSync(dataDir));
});

test("an older discovery ledger is rejected untouched", async () => {
  const bucket = temporaryDirectory();
  const generations = path.join(bucket, "discovery", "generations");
  mkdirSync(generations, { recursive: true });
  writeFileSync(path.join(generations, "0000000001_claim"), JSON.stringify({ version: 3 }));
  const before = readFiles(bucket);
  const peer = { listen: (await freeAddresses(["a"]))["a"], joinKey: "k".repeat(40) };
  await assert.rejects(
    Engine.open({
      dataDir: temporaryDirectory(),
      discovery: pathToFileURL(bucket).href,
      peer,
      signal: AbortSignal.timeout(30_000),
    }),
    REJECTION,
  );
  assert.deepEqual(readFiles(bucket), before);
});

test("an older peer can neither join nor connect", async (context) => {
  const bootstrap = await freeAddresses(["a"]);
  const address = bootstrap["a"]!;
  const engine = await Engine.open({ dataDir: temporaryDirectory(), name: "a", peer: { listen: address }, bootstrap });
  context.after(() => engine.close());
  await engine.waitReady();
  const older = await new TestMember(2, { minProtocol: 4, maxProtocol: 4 }).open();
  context.after(() => older.transport.close());
  const record = { id: older.id, name: "b", peerAddress: "127.0.0.1:1", incarnation: older.id, promotable: true };
  const response = await older.transport.sendRequest!(
    address,
    Buffer.from(JSON.stringify({ record, lost: [], featureLevel: 1, protocol: 4 })),
  );
  assert.match(JSON.stringify(decodeJoinResponse(response)), /rejected.*run its version/);
  older.transport.setPeers([{ id: engine.memberId, address }]);
  await older.waitForReport(/no common protocol version.*run the same version/);
  assert.equal((await engine.members()).members.length, 1);
});

test("a data directory, a snapshot file and a backup of feature level 1 are rejected untouched", async () => {
  const root = temporaryDirectory();
  const [dataDir, snapshot, restored] = [path.join(root, "data"), path.join(root, "snapshot"), path.join(root, "restored")];
  const backup = { url: pathToFileURL(path.join(root, "backup")).href };
  await using engine = await LevelOneEngine.open({ dataDir, thread: "inline", backup });
  await engine.put("key", "value");
  const chunks: Uint8Array[] = [];
  for await (const chunk of engine.maintenance.snapshot()) chunks.push(chunk);
  writeFileSync(snapshot, Buffer.concat(chunks));
  await engine.close();

  const before = readFiles(root);
  const rejection = { ...REJECTION, details: { resource: "feature level", found: "1", supported: "2" } };
  const peer = { listen: (await freeAddresses(["a"]))["a"], joinKey: "k".repeat(40) };
  await assert.rejects(Engine.open({ dataDir }), rejection);
  await assert.rejects(Engine.open({ dataDir, thread: "inline", peer, join: ["127.0.0.1:1"], ifWiped: "replace" }), rejection);
  await assert.rejects(Engine.open({ dataDir, peer, discovery: pathToFileURL(temporaryDirectory()).href }), rejection);
  await assert.rejects(Engine.recover({ from: dataDir, dataDir }), rejection);
  await assert.rejects(Engine.restore({ from: snapshot, dataDir: restored }), rejection);
  await assert.rejects(Engine.restore({ from: backup, dataDir: restored }), rejection);
  assert.deepEqual(readFiles(root), before);
});

test("a node does not join a cluster of feature level 1", async () => {
  const { a, b } = (await freeAddresses(["a", "b"])) as Record<"a" | "b", string>;
  const common = { thread: "inline", closeTimeoutMs: 1_000 } as const;
  const first = { ...common, dataDir: temporaryDirectory(), name: "a", peer: { listen: a }, bootstrap: { a } };
  await using older = await LevelOneEngine.open(first);
  await older.waitReady();
  await using engine = await Engine.open({ ...common, dataDir: temporaryDirectory(), name: "b", peer: { listen: b }, join: [a] });
  await assert.rejects(engine.waitReady(), { message: REJECTION.message });
  assert.equal(engine.state.kind === "failed" && engine.state.error.code, "INCOMPATIBLE");
});

test("a node does not bootstrap a cluster with one of feature level 1, and both log why", async () => {
  const bootstrap = await freeAddresses(["a", "b"]);
  const logged: string[] = [];
  const optionsOf = (name: string): EngineOptions => ({
    dataDir: temporaryDirectory(),
    thread: "inline",
    name,
    bootstrap,
    peer: { listen: bootstrap[name] },
    log: (entry) => void logged.push(JSON.stringify(entry)),
  });
  await using engine = await Engine.open(optionsOf("a"));
  await using _ = await LevelOneEngine.open(optionsOf("b"));
  for (const reason of ["runs an earlier development build", "supports only level 1"])
    await until(() => logged.some((entry) => entry.includes(reason)));
  assert.equal(engine.clusterId, "");
});
