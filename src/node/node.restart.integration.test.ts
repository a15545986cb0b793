/** Tests members with real disks that restart with modified files or without a quorum. */
import assert from "node:assert/strict";
import { cpSync, readdirSync, readFileSync, rmSync, statSync, truncateSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { EXIT } from "../cli/exit.ts";
import { createCliClient } from "../cli/test/cli-client.ts";
import { Engine, EngineError, type LogRecord } from "../index.ts";
import { serve } from "../server/index.ts";
import { LocalCluster } from "./test/local-cluster.ts";
import { temporaryDirectory } from "../../test/support/temporary-directory.ts";

function listFiles(directory: string): readonly string[] {
  return readdirSync(directory, { recursive: true, encoding: "utf8" }).filter(
    (name) => !name.startsWith("spare") && statSync(join(directory, name)).isFile(),
  );
}

function copyFiles(from: string, to: string): void {
  rmSync(to, { recursive: true, force: true });
  for (const name of listFiles(from)) cpSync(join(from, name), join(to, name));
}

function flipBit(path: string, offset: number): void {
  const bytes = readFileSync(path);
  bytes[offset]! ^= 1 << (offset % 8);
  writeFileSync(path, bytes);
}

/** @guarantee corruption-detection */
test("a damaged directory opens with every acknowledged write, or is CORRUPT", async () => {
  const root = temporaryDirectory();
  const [clean, unclean, copy] = [join(root, "clean"), join(root, "unclean"), join(root, "copy")];
  const open = (dataDir: string): Promise<Engine> =>
    Engine.open({ dataDir, thread: "inline", unsafeNoFsync: true, timeoutMs: 60_000 });
  const engine = await open(clean);
  for (let i = 0; i < 6; i++) await engine.put(`key${i}`, "v".repeat(i * 200));
  copyFiles(clean, unclean);
  await engine.close();
  const outcomes = { intact: 0, corrupt: 0 };
  for (const directory of [clean, unclean]) {
    for (const name of listFiles(directory)) {
      const lastWrittenOffset = readFileSync(join(directory, name)).findLastIndex((byte) => byte !== 0);
      for (let offset = lastWrittenOffset; offset >= 0; offset -= Math.ceil(lastWrittenOffset / 12)) {
        const damages = [(path: string) => flipBit(path, offset)];
        if (directory === clean) damages.push((path) => truncateSync(path, offset - (offset % 512)));
        for (const damage of damages) {
          copyFiles(directory, copy);
          damage(join(copy, name));
          try {
            await using opened = await open(copy);
            assert.equal(await opened.count({ prefix: "key" }), 6, `${name} at ${offset}`);
            outcomes.intact++;
          } catch (error) {
            if (!EngineError.is(error, "CORRUPT")) throw error;
            outcomes.corrupt++;
          }
        }
      }
    }
  }
  assert.ok(outcomes.intact > 0 && outcomes.corrupt > 0, JSON.stringify(outcomes));
});

for (const file of ["identity", "shutdown", ".log"]) {
  test(`a member whose ${file} file is corrupt recovers by following the advice of its error`, async (context) => {
    const cluster = await LocalCluster.create(["n1", "n2", "n3"]);
    context.after(() => cluster.destroy());
    const [, , third] = await cluster.openAll();
    await third!.put("key", "value");
    await cluster.close("n3");
    const dataDir = cluster.dataDir("n3");
    flipBit(
      join(
        dataDir,
        listFiles(dataDir).find((name) => name.endsWith(file))!,
      ),
      20,
    );
    await assert.rejects(cluster.open("n3"), { code: "CORRUPT", message: /start with ifWiped: "replace"/ });
    // An intact identity still lists the other members.
    const peer = { listen: cluster.bootstrap["n3"]! };
    if (file === "identity") {
      const nameless = Engine.open({ dataDir, peer, join: [cluster.bootstrap["n1"]!], ifWiped: "replace" });
      await assert.rejects(nameless, { code: "CORRUPT", message: /set this member's `name`/ });
    }
    const bootstrap = file === "identity" ? cluster.bootstrap : undefined;
    await using engine = await Engine.open({
      dataDir,
      name: "n3",
      bootstrap,
      peer,
      ifWiped: "replace",
    });
    await engine.waitReady({ timeoutMs: 60_000 });
    assert.equal((await engine.get("key", { consistency: "eventual" }))?.text(), "value");
    assert.deepEqual(
      readdirSync(dataDir).filter((name) => name.startsWith("corrupt-")),
      [`corrupt-${engine.memberId}`],
    );
  });
}

/** @guarantee corruption-detection */
test("a follower whose disk was rolled back catches up under the same leader, which logs a warning", async (context) => {
  const cluster = await LocalCluster.create(["n1", "n2", "n3"]);
  context.after(() => cluster.destroy());
  const logs: LogRecord[] = [];
  const options = { electionTimeoutMs: 2_000, log: (record: LogRecord) => void logs.push(record) };
  const engines = await Promise.all(["n1", "n2", "n3"].map((name) => cluster.open(name, options)));
  const leader = await cluster.leader();
  const { name, memberId } = engines.find((engine) => engine !== leader)!;
  const [dataDir, old] = [cluster.dataDir(name), join(cluster.directory, "old")];
  await cluster.engines.get(name)!.put("key", "before");
  copyFiles(dataDir, old);
  for (const value of "abc") await leader.put("key", value);
  const raft = cluster.internals(leader.name).raft!;
  while (raft.progress().some(({ id, matchIndex }) => id === memberId && matchIndex < raft.lastIndex)) await sleep(10);
  const { term } = raft;
  await cluster.close(name);
  copyFiles(old, dataDir);
  const follower = await cluster.open(name, options);
  assert.equal((await follower.get("key"))?.text(), "c");
  // A new leader, elected only on an overloaded machine, would not know what the follower
  // acknowledged.
  if (raft.term === term) assert.equal(logs.find(({ message }) => message.includes("lost log entries"))?.fields["member"], name);
});

/** @guarantee eventual-reads */
test("a member that restarts without a quorum serves health, members and local status, but no data", async (context) => {
  const cluster = await LocalCluster.create(["n1", "n2", "n3"]);
  context.after(() => cluster.destroy());
  const [first] = await cluster.openAll();
  const { revision } = await first!.put("key", "value");
  // The last configuration is in the log only, as after kill -9.
  await first!.cluster.demote(cluster.engines.get("n3")!.memberId);
  const [dataDir, copy] = [cluster.dataDir("n1"), join(cluster.directory, "image")];
  await first!.put("synced", "");
  while (cluster.internals("n1").raft!.persistedIndex < cluster.internals("n1").raft!.lastIndex) await sleep(10);
  copyFiles(dataDir, copy);
  for (const name of ["n1", "n2", "n3"]) await cluster.close(name);
  copyFiles(copy, dataDir);
  const engine = await cluster.open("n1");
  const server = await serve(engine, { listen: "127.0.0.1:0" });
  context.after(() => server.close());
  const url = `http://${server.addresses[0]}`;
  const post = (path: string, body: object = {}): Promise<Response> =>
    fetch(`${url}/v3/${path}`, { method: "POST", body: JSON.stringify(body) });
  const waiting = [post("kv/range", { key: "a2V5", serializable: true }), post("maintenance/status")];

  const eventual = { consistency: "eventual", timeoutMs: 100 } as const;
  for (const read of [engine.get("key", eventual), engine.count({ all: true }, eventual)].map((pending) =>
    pending.catch((error: Error) => error.message),
  ))
    assert.match(String(await read), /has not caught up.*maxStalenessMs: Infinity/);
  assert.ok((await engine.count({ all: true }, { consistency: "eventual", maxStalenessMs: Infinity })) <= 2);
  await assert.rejects(engine.maintenance.hash({ timeoutMs: 100 }), { code: "TIMEOUT" });
  await assert.rejects(engine.maintenance.snapshot({ timeoutMs: 100 })[Symbol.asyncIterator]().next(), { code: "TIMEOUT" });
  const watch = engine.watch("key", { fromRevision: 1 });
  let isWatching = false;
  const watching = watch.ready().then(() => (isWatching = true));
  for (const path of ["livez", "health?serializable=true", "metrics"])
    assert.equal((await fetch(`${url}/${path}`)).status, 200, path);
  assert.equal(((await (await post("cluster/member/list")).json()) as { members: unknown[] }).members.length, 3);
  assert.doesNotMatch(await (await post("maintenance/alarm")).text(), /revision/);
  const status = await createCliClient(server.addresses[0]!).exec("status");
  assert.equal(status.code, EXIT.ok, status.stderr);
  assert.match(status.stdout, /revision +unknown until this member has caught up/);
  assert.deepEqual(
    (await Promise.all(waiting)).map((response) => response.status),
    [503, 503],
  );

  assert.equal(isWatching, false);

  await cluster.open("n2");
  await watching;
  assert.equal((await engine.get("key", { consistency: "eventual" }))?.modRevision, revision);
  await engine.waitReady();
  await cluster.close("n2");
  assert.match(await (await post("maintenance/status")).text(), new RegExp(`"revision":"${revision + 1}"`));
  assert.equal((await engine.get("key", eventual))?.modRevision, revision, "once it has caught up, it needs no quorum");
});
