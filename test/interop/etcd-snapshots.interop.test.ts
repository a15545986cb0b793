/** Moves snapshots between real etcd servers and d-engine in the situations that the migration guide does not walk through. */
import assert from "node:assert/strict";
import { execFile, execFileSync } from "node:child_process";
import { copyFileSync, cpSync, createReadStream, existsSync, readFileSync, statSync, writeFileSync } from "node:fs";
import { writeFile } from "node:fs/promises";
import path from "node:path";
import { test as nodeTest, type TestContext } from "node:test";
import { promisify } from "node:util";
import { Engine } from "d-engine";
import { connect } from "d-engine/client";
import { canRun } from "../../bench/server/bench-cluster.ts";
import { CliProcess, startServer } from "../../src/cli/test/processes.ts";
import { freePorts } from "../../src/host/network/node-free-ports.ts";
import { Servers } from "../../src/server/test/servers.ts";
import { CLI } from "../support/paths.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

const { NEWEST_ETCD: ETCD = "", NEWEST_ETCDCTL: ETCDCTL = "", NEWEST_ETCDUTL: ETCDUTL = "" } = process.env;
const skip = [ETCD, ETCDCTL, ETCDUTL].includes("") && "etcd 3.7 or its tools are not installed";
const test = (name: string, body: (context: TestContext) => Promise<void>): void =>
  void nodeTest(name, { skip, timeout: 300_000 }, body);

const run = promisify(execFile);
const cli = (...args: readonly string[]): Promise<{ stdout: string; stderr: string }> => run(process.execPath, [CLI, ...args]);
const newPath = (): string => path.join(temporaryDirectory(), "data");

/** A single server, which is etcd or d-engine. */
class Server {
  readonly servers: Servers;
  readonly address: string;
  readonly #context: TestContext;

  constructor(context: TestContext, servers: Servers) {
    this.#context = context;
    this.servers = servers;
    this.address = servers.addresses[0]!;
  }

  /** Runs etcdctl once per command, and returns the last output. */
  async ctl(...commands: readonly string[]): Promise<string> {
    let output = "";
    for (const command of commands) {
      const args = ["--endpoints", this.address, "--command-timeout=60s", "--dial-timeout=60s", ...command.split(" ")];
      output = (await run(ETCDCTL, args)).stdout;
    }
    return output;
  }

  async revision(): Promise<number> {
    return (JSON.parse(await this.ctl("get none -w json")) as { header: { revision: number } }).header.revision;
  }

  async save(flags = ""): Promise<string> {
    const file = newPath();
    await this.ctl(`snapshot save ${file}${flags}`);
    return file;
  }

  /** Returns the events from a revision up to the put of the key "end", or the compaction revision if it is too old. */
  async watch(revision: number): Promise<unknown> {
    const args = ["--endpoints", this.address, "watch", "", "--prefix", "--prev-kv", `--rev=${revision}`, "-w", "json"];
    const watch = new CliProcess(this.#context, args, { command: [ETCDCTL] });
    await watch.waitForOutput(/("key":"ZW5k"|"Canceled":true).*\n/);
    watch.child.kill();
    const responses = watch.stdout
      .trim()
      .split("\n")
      .map((line) => JSON.parse(line) as { Events: unknown[] | null; CompactRevision: number });
    return responses[0]!.CompactRevision || responses.flatMap(({ Events }) => Events);
  }

  async assertSameAs(other: Server, ...flags: readonly string[]): Promise<void> {
    const { stdout } = await cli("compare", this.address, "--endpoints", other.address, "--timeout=60s", ...flags);
    assert.match(stdout, /the same data.* at revisions (\d+) and \1\n/);
  }
}

const FLAGS = ["--heartbeat-interval=20", "--election-timeout=200", "--auto-compaction-retention=0"];

/** Starts a server, on a directory that `restorer` restores from the file with these flags if there is one. */
async function start(context: TestContext, program: string, restorer?: string, ...args: readonly string[]): Promise<Server> {
  const prepare = (dataDir: string, cluster: string): void => {
    if (restorer === undefined) return;
    const member = [`--data-dir=${dataDir}`, "--name=n1", `--initial-cluster=${cluster}`];
    const restore = ["snapshot", "restore", ...args, ...member, `--initial-advertise-peer-urls=${cluster.slice(3)}`];
    if (restorer === CLI) execFileSync(process.execPath, [CLI, ...restore], { stdio: "pipe" });
    else execFileSync(restorer, restore, { stdio: "pipe" });
  };
  return new Server(context, await Servers.start(context, program, 1, { prepare, flags: () => FLAGS }));
}

async function startFilled(context: TestContext, program: string): Promise<Server> {
  const server = await start(context, program);
  const lease = (await server.ctl("lease grant 900")).split(" ")[1]!;
  await server.ctl("put a 1", "put b 1", "put a 2", "del b", `put leased x --lease ${lease}`, "compact 3");
  return server;
}

/** @guarantee snapshots */
test("three members import the directories that etcdutl restored, and need no --initial-cluster", async (context) => {
  const etcd = await startFilled(context, ETCD);
  const file = await etcd.save();
  const peers = (await freePorts(3)).map((port) => `http://127.0.0.1:${port}`);
  const cluster = peers.map((peer, at) => `n${at}=${peer}`).join(",");
  const directories = peers.map(() => temporaryDirectory());
  const flags = (at: number): string[] => [`--name=n${at}`, `--initial-advertise-peer-urls=${peers[at]}`];
  const dataDir = (at: number): string => `--data-dir=${directories[at]}/data`;
  for (const at of peers.keys())
    await run(ETCDUTL, ["snapshot", "restore", file, dataDir(at), `--initial-cluster=${cluster}`, ...flags(at)]);
  await assert.rejects(cli("serve", dataDir(0), ...flags(1)), { stderr: /restored for member n0/ });
  const serveFlags = (at: number): string[] => [...flags(at), `--listen-peer-urls=${peers[at]}`];
  // One member crashes after its import, before it has met the others.
  const early = new CliProcess(context, ["serve", dataDir(0), "--listen-client-urls=http://127.0.0.1:0", ...serveFlags(0)]);
  await early.waitForOutput(/imported the etcd snapshot/);
  early.child.kill("SIGKILL");
  await early.exited;
  for (const value of ["3", "4"]) {
    const members = await Promise.all(directories.map((directory, at) => startServer(context, serveFlags(at), directory)));
    const call = (at: number, ...args: readonly string[]): ReturnType<typeof cli> =>
      cli(...args, "--endpoints", members[at]!.address, "--timeout=60s");
    for (const at of peers.keys()) assert.match((await call(at, "compare", etcd.address)).stdout, /the same data/);
    assert.equal((await call(0, "member", "list")).stdout.match(/\bn\d\b/g)?.length, 3);
    await Promise.all([call(1, "put", "a", value), etcd.ctl(`put a ${value}`)]);
    for (const { program } of members) program.child.kill("SIGKILL");
    await Promise.all(members.map(({ program }) => program.exited));
  }
});

/** Kills the process just before its main thread makes the given number of renames, removals and syncs. */
const CRASH_HOOK = `const fs = require("node:fs");
let remaining = require("node:worker_threads").isMainThread ? Number(process.env.CRASH_AT) : -1;
for (const name of ["renameSync", "rmSync", "fsyncSync", "fdatasyncSync"]) {
  const call = fs[name];
  fs[name] = (...args) => (--remaining === 0 && process.kill(process.pid, "SIGKILL"), call(...args));
}
require("node:module").syncBuiltinESMExports();`;

/** @guarantee snapshots */
test("an import that crashes at any step is completed by the next start", async (context) => {
  const etcd = await startFilled(context, ETCD);
  const expected = await etcd.ctl("get --prefix  -w simple");
  const [restored, hook] = [newPath(), `${newPath()}.cjs`];
  await run(ETCDUTL, ["snapshot", "restore", await etcd.save(), "--data-dir", restored]);
  writeFileSync(hook, CRASH_HOOK);
  const stages = new Set<string>();
  for (let step = 1; !stages.has("identity"); step++) {
    const dataDir = newPath();
    cpSync(restored, dataDir, { recursive: true });
    const crashing = new CliProcess(context, ["serve", "--data-dir", dataDir, "--listen-client-urls=http://127.0.0.1:0"], {
      command: [process.execPath, "--require", hook, CLI],
      environment: { CRASH_AT: String(step) },
    });
    assert.equal(await crashing.exited, "SIGKILL");
    stages.add(["identity", "import", "import.tmp"].find((name) => existsSync(path.join(dataDir, name))) ?? "nothing");
    const { address, program } = await startServer(context, [], path.dirname(dataDir));
    const { stdout } = await run(ETCDCTL, ["--endpoints", address, "--command-timeout=60s", "get", "--prefix", ""]);
    assert.equal(stdout, expected, `step ${step}`);
    program.child.kill("SIGKILL");
    const database = path.join("member", "snap", "db");
    assert.ok(readFileSync(path.join(dataDir, database)).equals(readFileSync(path.join(restored, database))));
  }
  assert.deepEqual([...stages], ["nothing", "import.tmp", "import", "identity"]);
});

test("snapshot restore accepts every flag of etcdutl, and a file without a valid digest only if asked to", async (context) => {
  const etcd = await startFilled(context, ETCD);
  const [hashed, copied] = [await etcd.save(), newPath()];
  // This command writes to the file, which invalidates its digest.
  await run(ETCDUTL, ["hashkv", hashed]);
  await etcd.servers.stop(0, "SIGTERM");
  copyFileSync(path.join(etcd.servers.directories[0]!, "member", "snap", "db"), copied);
  await etcd.servers.start(0);
  const flags = ["--skip-hash-check=true", "--initial-cluster-token=token", `--wal-dir=${newPath()}`, "--bump-revision=0"];
  flags.push("--mark-compacted=false", "--initial-memory-map-size=1000000", "--write-out=simple", "--timeout=10s");
  const tried = [...flags, "--data-dir", "--name", "--initial-cluster", "--initial-advertise-peer-urls", "--help"];
  for (const flag of (await run(ETCDUTL, ["snapshot", "restore", "--help"])).stdout.match(/(?<=^ +(-\w, )?)--[\w-]+/gm)!)
    assert.ok(
      tried.some((other) => other.split("=")[0] === flag),
      flag,
    );
  for (const file of [hashed, copied]) {
    const dataDir = newPath();
    await assert.rejects(cli("snapshot", "restore", file, "--data-dir", dataDir), { stderr: /SHA-256[^]*skip/ });
    assert.ok(!existsSync(dataDir));
    await (await start(context, "ours", CLI, file, ...flags)).assertSameAs(etcd);
  }
});

for (const [origin, program] of [
  ["etcd", ETCD],
  ["d-engine", "ours"],
] as const) {
  /** @guarantee snapshots */
  test(`a revision bump by etcdutl is kept and compacts the history, on a snapshot of ${origin}`, async (context) => {
    const bump = [await (await startFilled(context, program)).save(), "--bump-revision=1000", "--mark-compacted"];
    const etcd = await start(context, ETCD, ETCDUTL, ...bump);
    const bumped = [await start(context, "ours", ETCDUTL, ...bump), await start(context, "ours", CLI, ...bump)];
    bumped.push(await start(context, "ours", CLI, await etcd.save()));
    assert.equal(await etcd.revision(), 1_006);
    for (const server of [etcd, ...bumped]) await server.ctl("put a 3", "put end 1");
    const afterWrites = await start(context, "ours", CLI, await etcd.save());
    for (const server of [...bumped, afterWrites]) {
      await server.assertSameAs(etcd);
      assert.deepEqual(await server.watch(1_007), await etcd.watch(1_007));
      // A bumped revision that nothing follows yet is itself compacted, unlike in etcd.
      for (const revision of [6, 1_005]) assert.equal(await server.watch(revision), server === afterWrites ? 1_006 : 1_007);
    }
    assert.deepEqual(await afterWrites.watch(1_006), await etcd.watch(1_006));
    assert.equal(await afterWrites.ctl("get a --rev 1006"), "a\n2\n");
  });
}

/** @guarantee snapshots */
test("a watch from the imported compaction revision gets the same events as in etcd, also after the way back", async (context) => {
  const etcd = await start(context, ETCD);
  await etcd.ctl("put a 1", "put b/1 1", "put b/2 1", "put a 2", "del b/ --prefix", "put b/1 2", "put a 3", "put end 1");
  // An update, two deletions, a key that is created again, and the latest revision.
  for (const revision of [5, 6, 7, 9]) {
    await etcd.ctl(`compact ${revision} --physical`);
    const ours = await start(context, "ours", CLI, await etcd.save());
    await ours.servers.stop(0, "SIGKILL");
    await ours.servers.start(0);
    const file = await ours.save();
    const expected = await etcd.watch(revision);
    for (const server of [ours, await start(context, ETCD, ETCDUTL, file)]) {
      assert.deepEqual([await server.watch(revision - 1), await server.watch(revision)], [revision, expected]);
      await server.servers.stop(0, "SIGKILL");
    }
    if (revision === 6 && canRun("etcd")) await (await start(context, "etcd", "etcdctl", file)).assertSameAs(etcd);
  }
});

/** @guarantee snapshots */
test("passwords and permissions work on the other side, in both directions", async (context) => {
  const etcd = await start(context, ETCD);
  await etcd.ctl("user add root:top", "user grant-role root root", "role add zeta", "user grant-role root zeta", "role add app");
  await etcd.ctl("role grant-permission app readwrite app/ --prefix", "role grant-permission app read z --from-key");
  await etcd.ctl("user add ann:sécret", "user grant-role ann app", "user add robot --no-password", "auth enable");
  const check = async (server: Server, user: string): Promise<void> => {
    await server.ctl(`--user ${user} put app/k v`, `--user ${user} get zz`, "--user root:top user list");
    await assert.rejects(server.ctl(`--user ${user} put zz v`), /permission denied/);
    await assert.rejects(server.ctl(`--user ${user}x get zz`), /authentication failed/);
    await assert.rejects(server.ctl("--user robot:x get zz"), /authentication failed|no password/);
    await assert.rejects(server.ctl("get app/k"), /user name is empty/);
  };
  const file = await etcd.save(" --user root:top");
  await check(await start(context, "ours", ETCDUTL, file), "ann:sécret");
  const ours = await start(context, "ours", CLI, file);
  await ours.assertSameAs(etcd, "--user=root:top");
  await check(ours, "ann:sécret");
  await ours.ctl("--user root:top user add bob:pässword", "--user root:top user grant-role bob app");
  const backFile = await ours.save(" --user root:top");
  const back = await start(context, ETCD, ETCDUTL, backFile);
  await back.assertSameAs(ours, "--user=root:top");
  for (const user of ["ann:sécret", "bob:pässword"]) await check(back, user);
  if (canRun("etcd")) await check(await start(context, "etcd", "etcdctl", backFile), "bob:pässword");
});

/** @guarantee snapshots */
test("the extra bucket is trusted after a stay in etcd only if nothing has changed there", async (context) => {
  const source = await Engine.open({ dataDir: "memory:", thread: "inline" });
  context.after(() => source.close());
  await source.put("timed", "1", { ttlMs: 600_500 });
  const file = newPath();
  const parts: Uint8Array[] = [];
  for await (const part of source.maintenance.snapshot()) parts.push(part);
  writeFileSync(file, Buffer.concat(parts));
  const lease = (await source.get("timed"))!.lease!;
  for (const change of ["get timed", "put new 1", "user add ann:secret", "lease grant 900", `lease revoke ${lease}`]) {
    const etcd = await start(context, ETCD, ETCDUTL, file);
    await etcd.ctl(change);
    const from = await etcd.save();
    const dataDir = newPath();
    const { warnings, revision } = await Engine.restore({ from, dataDir });
    assert.equal(revision, await etcd.revision());
    assert.equal(/has changed/.test(String(warnings)), change !== "get timed", change);
    await (await start(context, "ours", CLI, from)).assertSameAs(etcd);
    const engine = await Engine.open({ dataDir, thread: "inline" });
    context.after(() => engine.close());
    const ttlMs = change.startsWith("lease revoke") ? undefined : warnings === undefined ? 600_500 : 601_000;
    assert.equal((await engine.leases.get(lease))?.ttlMs, ttlMs, change);
    // Lease IDs that are derived from the log index must not collide with the one that went through etcd.
    for (let i = 0; i < 10; i++) {
      await engine.put("other", "", { ttlMs: 60_000 });
      assert.notEqual((await engine.get("other"))?.lease, lease);
    }
  }
});

/** @guarantee snapshots */
test("etcd serves a snapshot that has jobs, and they come back after it has changed the keys and defragmented", async (context) => {
  await using source = await Engine.open({ dataDir: "memory:", thread: "inline" });
  await source.put("key", "1");
  await source.queue("q").addBulk(Array.from({ length: 2_000 }, (_, at) => ({ id: `job ${at}`, data: "x".repeat(at * 3) })));
  const file = newPath();
  await writeFile(file, source.maintenance.snapshot());
  await run(ETCDUTL, ["snapshot", "status", file]);
  for (const change of ["get key", "put new 1"]) {
    const etcd = await start(context, ETCD, ETCDUTL, file);
    await etcd.ctl(change, "defrag");
    const dataDir = newPath();
    const { warnings } = await Engine.restore({ from: await etcd.save(), dataDir });
    assert.equal(/2000 jobs are restored/.test(String(warnings)), change !== "get key");
    await using engine = await Engine.open({ dataDir, thread: "inline" });
    assert.equal((await engine.queue("q").getCounts()).waiting, 2_000);
    assert.equal((await engine.queue("q").get("job 1999"))?.data, "x".repeat(5_997));
  }
});

/** @guarantee snapshots */
test("a held lock stays held, and fencing tokens keep increasing, across a move in each direction", async (context) => {
  let server = await start(context, ETCD);
  const holder = new CliProcess(context, ["--endpoints", server.address, "lock", "held", "--ttl=900"], { command: [ETCDCTL] });
  await holder.waitForOutput(/held\//);
  holder.child.kill("SIGKILL");
  const holders = async (): Promise<unknown> =>
    (JSON.parse(await server.ctl("get held --prefix -w json")) as { kvs: unknown }).kvs;
  const held = await holders();
  let lastToken = 0;
  for (const next of [["ours", CLI], [ETCD, ETCDUTL], ["ours", ETCDUTL], undefined] as const) {
    assert.deepEqual(await holders(), held);
    const { stdout } = await cli("lock", "free", "--endpoints", server.address, "--", "printenv", "D_ENGINE_LOCK_TOKEN");
    assert.ok(Number(stdout) > lastToken, `${stdout} after ${lastToken}`);
    lastToken = Number(stdout);
    // After this, no key carries the last token.
    await server.ctl(`compact ${await server.revision()} --physical`);
    if (next !== undefined) server = await start(context, next[0], next[1], await server.save());
  }
});

/** @guarantee snapshots */
test("a large snapshot that is saved during writes and compactions holds the state of one revision", async (context) => {
  const ours = await start(context, "ours");
  const client = await connect({ endpoints: [ours.address] });
  context.after(() => client.close());
  const keys = 10_000;
  /** The key and value of each revision. A deletion has no value. */
  const changes: (readonly [string, string?])[] = [];
  const put = async (key: string, value: string): Promise<void> =>
    void (changes[(await client.put(key, value.padEnd(4_000))).revision] = [key, value]);
  for (let at = 0; at < keys; at += 500) await Promise.all(Array.from({ length: 500 }, (_, i) => put(`k/${at + i}`, "first")));
  let file: string | undefined;
  const saving = ours.save().then((saved) => (file = saved));
  for (let round = 0; file === undefined; round++) {
    await Promise.all(Array.from({ length: 20 }, (_, i) => put(`k/${((round * 20 + i) * 7_919) % keys}`, `round ${round}`)));
    const { revision } = await client.delete(`k/${round}`);
    changes[revision] ??= [`k/${round}`];
    await Promise.race([client.maintenance.compact(revision), saving]);
  }
  assert.ok(statSync(file).size > 32 << 20);
  const dataDir = newPath();
  // A stream of this size is spooled to disk.
  const { revision } = await Engine.restore({ from: createReadStream(file), dataDir, bumpRevision: 0 });
  assert.ok(revision < changes.length - 1, "writes continued during the save");
  const expected = new Map<string, string>();
  for (const [key, value] of changes.slice(2, revision + 1))
    if (value === undefined) expected.delete(key);
    else expected.set(key, value);
  const engine = await Engine.open({ dataDir, thread: "inline" });
  context.after(() => engine.close());
  const actual = new Map<string, string>();
  for await (const kv of engine.scan({ all: true })) actual.set(kv.key, kv.text().trimEnd());
  assert.deepEqual(actual, expected);
  await run(ETCDUTL, ["snapshot", "status", file]);
  await (await start(context, ETCD, ETCDUTL, file)).assertSameAs(await start(context, "ours", ETCDUTL, file));
});
