/** Data and peers of an earlier release candidate are rejected, and the data is left as it is. */
import assert from "node:assert/strict";
import { readdirSync, readFileSync, statSync, writeFileSync, mkdirSync } from "node:fs";
import path from "node:path";
import { after, test } from "node:test";
import { pathToFileURL } from "node:url";
import { Engine, type EngineOptions } from "d-engine";
import { TestMember } from "../../src/transport/test/test-member.ts";
import { decodeJoinResponse } from "../../src/node/frames/join-frames.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { freeAddresses } from "../../src/host/test/free-addresses.ts";
import { buildEdited } from "../simulation/mutants/mutant-bundle.ts";
import { until } from "../../src/host/test/until.ts";

const REJECTION = { code: "INCOMPATIBLE", message: /earlier release candidate.*empty data directory.*d-engine export/ };

/** A build with the format versions of the last candidate. It has no worker files, so it runs inline. */
const candidate = await buildEdited(
  [
    ...["storage/small-file.ts", "snapshot-file/format.ts", "backup/object-codec.ts"].map((file) => ({
      file,
      find: "VERSION = 5",
      replace: "VERSION = 4",
    })),
    { file: "node/frames/peer-frames.ts", find: "PEER_PROTOCOL = 6", replace: "PEER_PROTOCOL = 5" },
  ],
  "src/index.ts",
);
after(candidate.close);
const { Engine: OlderEngine } = (await import(pathToFileURL(candidate.file).href)) as { readonly Engine: typeof Engine };

/** Returns the contents of all files except Windows' lock files, by path. */
function readFiles(directory: string): Map<string, Buffer> {
  const paths = readdirSync(directory, { recursive: true, encoding: "utf8" }).map((name) => path.join(directory, name));
  const files = paths.filter((file) => !path.basename(file).startsWith("lock") && statSync(file).isFile());
  return new Map(files.map((file) => [file, readFileSync(file)]));
}

test("an older discovery ledger is rejected untouched", async () => {
  const bucket = temporaryDirectory();
  const generations = path.join(bucket, "discovery", "generations");
  mkdirSync(generations, { recursive: true });
  writeFileSync(path.join(generations, "0000000001_claim"), JSON.stringify({ version: 4 }));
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
  const engine = await Engine.open({
    dataDir: temporaryDirectory(),
    name: "a",
    peer: { listen: address, insecure: true },
    bootstrap,
  });
  context.after(() => engine.close());
  await engine.waitReady();
  const older = await new TestMember(2, { minProtocol: 5, maxProtocol: 5 }).open();
  context.after(() => older.transport.close());
  const record = { id: older.id, name: "b", peerAddress: "127.0.0.1:1", incarnation: older.id, promotable: true };
  const response = await older.transport.sendRequest!(
    address,
    Buffer.from(JSON.stringify({ record, lost: [], featureLevel: 3, protocol: 5 })),
  );
  assert.match(JSON.stringify(decodeJoinResponse(response)), /rejected.*run its version/);
  older.transport.setPeers([{ id: engine.memberId, address }]);
  await older.waitForReport(/no common protocol version.*run the same version/);
  assert.equal((await engine.listMembers()).members.length, 1);
});

/** @guarantee upgrades */
test("a data directory, a snapshot file and a backup of an earlier candidate are rejected untouched", async () => {
  const root = temporaryDirectory();
  const [dataDir, snapshot, restored] = [path.join(root, "data"), path.join(root, "snapshot"), path.join(root, "restored")];
  const backup = { url: pathToFileURL(path.join(root, "backup")).href };
  await using engine = await OlderEngine.open({ dataDir, thread: "inline", backup });
  await engine.put("key", "value");
  const chunks: Uint8Array[] = [];
  for await (const chunk of engine.maintenance.snapshot()) chunks.push(chunk);
  writeFileSync(snapshot, Buffer.concat(chunks));
  await engine.close();

  const before = readFiles(root);
  const peer = { listen: (await freeAddresses(["a"]))["a"], joinKey: "k".repeat(40) };
  await assert.rejects(Engine.open({ dataDir }), REJECTION);
  await assert.rejects(Engine.open({ dataDir, thread: "inline", peer, join: ["127.0.0.1:1"], ifWiped: "replace" }), REJECTION);
  await assert.rejects(Engine.open({ dataDir, peer, discovery: pathToFileURL(temporaryDirectory()).href }), REJECTION);
  await assert.rejects(Engine.recover({ from: dataDir, dataDir }), REJECTION);
  await assert.rejects(Engine.restore({ from: snapshot, dataDir: restored }), REJECTION);
  await assert.rejects(Engine.restore({ from: backup, dataDir: restored }), REJECTION);
  assert.deepEqual(readFiles(root), before);
});

/** @guarantee upgrades */
test("a node does not join a cluster of an earlier candidate", async () => {
  const { a, b } = (await freeAddresses(["a", "b"])) as Record<"a" | "b", string>;
  const common = { thread: "inline", closeTimeoutMs: 1_000 } as const;
  const first = { ...common, dataDir: temporaryDirectory(), name: "a", peer: { listen: a }, bootstrap: { a } };
  await using older = await OlderEngine.open(first);
  await older.waitReady();
  await using engine = await Engine.open({ ...common, dataDir: temporaryDirectory(), name: "b", peer: { listen: b }, join: [a] });
  await assert.rejects(engine.waitReady({ timeoutMs: 5_000 }), { message: /peer protocol 5; run its version/ });
});

test("a node does not bootstrap a cluster with one of an earlier candidate, and both log why", async () => {
  const bootstrap = await freeAddresses(["a", "b"]);
  const logged: string[] = [];
  const optionsOf = (name: string): EngineOptions => ({
    dataDir: temporaryDirectory(),
    thread: "inline",
    name,
    bootstrap,
    peer: { listen: bootstrap[name] },
    log: (entry) => void logged.push(name + JSON.stringify(entry)),
  });
  await using engine = await Engine.open(optionsOf("a"));
  await using _ = await OlderEngine.open(optionsOf("b"));
  for (const name of ["a", "b"])
    await until(() => logged.some((entry) => entry.startsWith(name) && entry.includes("another peer protocol")));
  assert.equal(engine.clusterId, "");
});
