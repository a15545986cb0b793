/** Real builds of the earlier releases write data, which this build opens whole, and the previous release opens this build's. */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { readdirSync, writeFileSync } from "node:fs";
import { writeFile } from "node:fs/promises";
import path from "node:path";
import { test, type TestContext } from "node:test";
import { pathToFileURL } from "node:url";
import type * as Package from "d-engine";
import { Engine, type ConnectOptions, type EngineOptions } from "d-engine";
import { serve } from "d-engine/server";
import { freeAddresses } from "../../src/host/test/free-addresses.ts";
import { until } from "../../src/host/test/until.ts";
import { readTree, type Files } from "../fixtures/archive.ts";
import { S3_ENVIRONMENT, startMemoryS3 } from "../support/memory-s3.ts";
import { PostgresServer, WITHOUT_POSTGRES } from "../support/postgres.ts";
import { NodeProcess } from "../support/process-cluster.ts";
import { CURRENT, PREVIOUS, RC4, WITHOUT_RELEASES, type Release } from "../support/releases.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import type { DataCommand } from "./release-data-process.ts";
import { unlessShort } from "../support/depth.ts";

const OPTIONS = { timeout: 300_000, skip: WITHOUT_RELEASES };
const SECRET = "a-key-of-a-test-which-protects-nothing";

const urlOf = ({ dist }: Release, file: string): string => JSON.stringify(pathToFileURL(path.join(dist, file)));

async function start(
  context: TestContext,
  release: Release,
  options: EngineOptions | ConnectOptions,
): Promise<NodeProcess<DataCommand>> {
  const program = new URL("release-data-process.ts", import.meta.url);
  const args = [release.dist, JSON.stringify(options)];
  const started = new NodeProcess<DataCommand>(release.name, { program, args, env: S3_ENVIRONMENT });
  context.after(() => started.kill());
  await started.start();
  return started;
}

/** An application's module, which stays the same through an upgrade. */
function writeModule(): { readonly module: string } {
  const module = path.join(temporaryDirectory(), "store.mjs");
  writeFileSync(
    module,
    `import { openSegmentRecordStore } from ${urlOf(RC4, "storage.js")};
    export default (path) => openSegmentRecordStore(path + "/own");`,
  );
  return { module };
}

const BACKENDS = { segments: () => undefined, sqlite: () => "sqlite" as const, module: writeModule };

for (const [writer, reader, backend, ending] of [
  [RC4, CURRENT, "segments", "close"],
  [RC4, CURRENT, "module", "kill"],
  [PREVIOUS, CURRENT, "sqlite", "kill"],
  ...unlessShort([
    [RC4, CURRENT, "module", "close"],
    [PREVIOUS, CURRENT, "segments", "close"],
    [PREVIOUS, CURRENT, "module", "close"],
  ] as const),
] as const) {
  test(`${reader.name} opens the directory of ${writer.name} on ${backend}, after a ${ending}`, OPTIONS, async (context) => {
    const options = { dataDir: temporaryDirectory(), recordStore: BACKENDS[backend]() };
    const first = await start(context, writer, options);
    await first.request({ kind: "fill" });
    await first.request({ kind: "write" });
    await first[ending]();
    assert.ok(
      readdirSync(options.dataDir).some((name) => /^(?:store|module)-/.test(name)),
      "it has stored its state",
    );
    if (writer === RC4 && backend === "module")
      await assert.rejects(Engine.open({ dataDir: options.dataDir }), {
        code: "INCOMPATIBLE",
        message: /that module as its record store/,
      });
    const second = await start(context, reader, options);
    await second.request({ kind: "check", hasMachines: writer !== RC4 });
    await second.close();
  });
}

const openWith = ({ dist }: Release): Promise<typeof Package> => import(pathToFileURL(path.join(dist, "index.js")).href);
const INCOMPATIBLE = { code: "INCOMPATIBLE" };

/** The files of a member, without those by which processes find each other. */
const memberFiles = (dataDir: string): Files =>
  new Map([...readTree(dataDir)].filter(([name]) => !/^(?:processes|lineage|lock)/.test(name)));

for (const [backend, ending] of [
  ["segments", "kill"],
  ["sqlite", "close"],
] as const) {
  test(`a directory on ${backend} can be rolled back by one release, after a ${ending}`, OPTIONS, async (context) => {
    const options = { dataDir: temporaryDirectory(), recordStore: BACKENDS[backend]() };
    await (await start(context, PREVIOUS, options)).close();
    const upgraded = await start(context, CURRENT, options);
    await upgraded.request({ kind: "fill" });
    await upgraded.request({ kind: "write" });
    await upgraded[ending]();
    await assert.rejects((await openWith(RC4)).Engine.open({ dataDir: options.dataDir }), INCOMPATIBLE);
    const rolledBack = await start(context, PREVIOUS, options);
    await rolledBack.request({ kind: "check", hasMachines: true });
    await rolledBack.close();
  });

  test(`earlier releases reject this build's own data on ${backend} as INCOMPATIBLE, and leave it whole`, OPTIONS, async () => {
    const [dataDir, from] = [temporaryDirectory(), path.join(temporaryDirectory(), "snapshot.db")];
    const backup = { url: pathToFileURL(temporaryDirectory()).href, encryptionKey: SECRET };
    {
      await using engine = await Engine.open({ dataDir, backup, recordStore: BACKENDS[backend]() });
      await engine.withLock("lock", ({ txn }) => txn({ success: [{ put: "key", value: "value" }] }));
      await writeFile(from, engine.maintenance.snapshot());
      await until(() => Engine.restore({ from: backup, dryRun: true, dataDir: temporaryDirectory() }).then(Boolean, () => false));
    }
    const before = memberFiles(dataDir);
    for (const release of [RC4, PREVIOUS]) {
      const older = (await openWith(release)).Engine;
      await assert.rejects(older.open({ dataDir }), INCOMPATIBLE);
      assert.deepEqual(memberFiles(dataDir), before, release.name);
      await assert.rejects(older.restore({ from, dataDir: temporaryDirectory() }), INCOMPATIBLE);
      await assert.rejects(older.restore({ from: backup, dataDir: temporaryDirectory() }), INCOMPATIBLE);
    }
  });
}

async function discoveryOptions(url: string): Promise<EngineOptions> {
  const { listen } = await freeAddresses(["listen"]);
  return {
    dataDir: temporaryDirectory(),
    discovery: url,
    backup: { url, encryptionKey: SECRET },
    peer: { listen, joinKey: SECRET },
  };
}

for (const writer of [RC4, PREVIOUS]) {
  test(`an empty replica continues from the bucket that ${writer.name} has sealed`, OPTIONS, async (context) => {
    const s3 = await startMemoryS3();
    context.after(() => s3.close());
    const first = await start(context, writer, await discoveryOptions(s3.url));
    await first.request({ kind: "write" });
    await first.close();
    const second = await start(context, CURRENT, await discoveryOptions(s3.url));
    await second.request({ kind: "check", hasMachines: writer !== RC4 });
    await second.close();
  });

  const options = { ...OPTIONS, skip: WITHOUT_RELEASES || WITHOUT_POSTGRES };
  test(`an empty replica continues from the tables of ${writer.name}, and drains its outbox`, options, async (context) => {
    const server = await PostgresServer.start();
    context.after(() => server.close());
    const { url } = server;
    const first = await start(context, writer, await discoveryOptions(url));
    await first.request({ kind: "write" });
    await first.request({ kind: "addToOutbox", url });
    await first.close();
    const second = await start(context, CURRENT, await discoveryOptions(url));
    await second.request({ kind: "check", hasMachines: writer !== RC4 });
    assert.equal(await second.request({ kind: "drainOutbox", url }), "order 17");
    await second.kill();
  });
}

test("a connect() client of the previous release works with this build's server", OPTIONS, async (context) => {
  await using engine = await Engine.open({ dataDir: "memory:" });
  await using server = await serve(engine, { listen: "127.0.0.1:0" });
  for (const command of [{ kind: "write" }, { kind: "check", hasMachines: true }] as const) {
    const client = await start(context, PREVIOUS, { endpoints: server.addresses });
    await client.request(command);
    await client.close();
  }
});

test("the processes of an earlier release and of this build never share a directory", OPTIONS, async (context) => {
  for (const release of [RC4, PREVIOUS]) {
    const dataDir = temporaryDirectory();
    const rejection = { ...INCOMPATIBLE, message: /cannot share a data directory.*stop it first/ };
    const owner = await start(context, release, { dataDir });
    await assert.rejects(Engine.open({ dataDir }), rejection);
    await owner.close();
    await using _ = await Engine.open({ dataDir });
    await assert.rejects((await openWith(release)).Engine.open({ dataDir }), rejection);
  }
});

test("the directory of a RaftNode is refused untouched, with the way out", OPTIONS, async () => {
  const dataDir = temporaryDirectory();
  const program = `
    const { RaftNode } = await import(${urlOf(RC4, "raft.js")});
    const machine = { apply: (commands) => commands.map(() => Uint8Array.of(1)), read: () => Uint8Array.of(1), snapshot: () => [], async restore() {} };
    const node = await RaftNode.open({ dataDir: process.argv[1], thread: "inline", stateMachine: () => machine });
    await node.propose(Uint8Array.of(1));
    await node.close();`;
  execFileSync(process.execPath, ["--input-type=module", "--eval", program, dataDir]);
  const before = readTree(dataDir);
  const refusal = { code: "INCOMPATIBLE", message: /RaftNode.*read it with that release.*defineMachine/ };
  await assert.rejects(Engine.open({ dataDir }), refusal);
  await assert.rejects(Engine.recover({ from: dataDir }), refusal);
  assert.deepEqual(readTree(dataDir), before);
});
