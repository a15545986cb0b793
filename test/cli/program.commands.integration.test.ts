/**
 * Tests the text output, JSON output and exit status of every client command against a real
 * `d-engine serve`.
 */
import assert from "node:assert/strict";
import { readdirSync, readFileSync, statSync, writeFileSync } from "node:fs";
import net from "node:net";
import path from "node:path";
import { Readable } from "node:stream";
import { after, before, test, type TestContext } from "node:test";
import { promisify } from "node:util";
import session from "express-session";
import { createExpressSessionStore } from "../../src/features/web-sessions/adapters/express-session.ts";
import { ListeningServer } from "../../src/rpc/test/listening-server.ts";
import { connect, type Client } from "../../src/index.ts";
import { EXIT } from "../../src/cli/exit.ts";
import { startServer, type ServerProcess } from "../../src/cli/test/processes.ts";
import { run, type CliResult, type RunOptions } from "../../src/cli/test/run-cli.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { IS_WINE } from "../support/platform.ts";

let server: ServerProcess;
const cleanups: (() => unknown)[] = [];
const owner: Pick<TestContext, "after"> = { after: (cleanup) => void cleanups.unshift(cleanup as () => unknown) };

before(async () => {
  server = await startServer(owner);
});
after(async () => {
  // Clean up sequentially in reverse order, so that each process exits before its directory is
  // removed.
  for (const cleanup of cleanups) await cleanup();
});

const runCli = (args: readonly string[], options: RunOptions = {}): Promise<CliResult> =>
  run(args, { ...options, environment: { D_ENGINE_ENDPOINTS: server.address, ...options.environment } });

/** Runs a command and checks its text output and exit status. */
async function expectOutput(
  args: readonly string[],
  stdout: string | RegExp,
  code: number = EXIT.ok,
  options: RunOptions = {},
): Promise<void> {
  const result = await runCli(args, options);
  if (typeof stdout === "string") assert.equal(result.stdout, stdout, result.stderr);
  else assert.match(result.stdout, stdout, result.stderr);
  assert.equal(result.code, code, result.stderr);
}

async function json(args: readonly string[], code: number = EXIT.ok, options: RunOptions = {}): Promise<any> {
  const result = await runCli([...args, "--output", "json"], options);
  assert.equal(result.code, code, result.stderr);
  assert.match(result.stdout, /^[^\n]+\n$/, "JSON is printed as one line");
  return JSON.parse(result.stdout) as unknown;
}

const revision = async (): Promise<number> => (await json(["get", "--all", "--count-only"])).revision as number;

test("status reports a cluster as new and empty until the first write", async () => {
  await expectOutput(["status"], /^cluster +[0-9a-f]{16}, new and empty\n/);
  await runCli(["put", "first", "1"]);
  await expectOutput(["status"], /^cluster +[0-9a-f]{16}\n/);
});

test("status does not report a cluster that has only jobs, sessions or cache entries as new and empty", async (context) => {
  const writes: readonly ((client: Client) => Promise<unknown>)[] = [
    (client) => client.queue("emails").add({}),
    (client) => client.cache("pages").set("home", 1),
    (client) => {
      const store = createExpressSessionStore(client);
      return promisify(store.set.bind(store))("id", { cookie: new session.Cookie() } as session.SessionData);
    },
  ];
  for (const write of writes) {
    const { address } = await startServer(context);
    await using client = await connect({ endpoints: [address] });
    await write(client);
    const options = { environment: { D_ENGINE_ENDPOINTS: address } };
    await expectOutput(["status"], /^cluster +[0-9a-f]{16}\n[^]*^revision +1$/m, EXIT.ok, options);
  }
});

test("put and get print text and JSON, and get exits with status 1 for a missing key", async () => {
  await expectOutput(["put", "p/a", "größe"], /^revision \d+\n$/);
  const putRevision = await revision();
  await expectOutput(["get", "p/a"], "p/a\ngröße\n");
  assert.deepEqual(await json(["get", "p/a"]), {
    kvs: [{ key: "p/a", value: "größe", createRevision: putRevision, modRevision: putRevision, version: 1 }],
    count: 1,
    more: false,
    revision: putRevision,
  });
  await expectOutput(["get", "p/none"], "", EXIT.negative);
  assert.deepEqual(await json(["get", "p/none"], EXIT.negative), { kvs: [], count: 0, more: false, revision: putRevision });
  const { prevKv } = await json(["put", "p/a", "2", "--prev-kv"]);
  assert.equal(prevKv.value, "größe");
  await expectOutput(["put", "p/a", "3", "--prev-kv"], /^revision \d+\np\/a\n2\n$/);
  await expectOutput(["put", "--ignore-value", "p/a"], /^revision/);
  await expectOutput(["get", "p/a", "--print-value-only"], "3\n");
  const rejectedPut = await runCli(["put", "--ignore-value", "p/absent"]);
  assert.deepEqual([rejectedPut.code, rejectedPut.stdout], [EXIT.rejected, ""]);
  await expectOutput(["put", "--", "-p", "--x"], /^revision/);
  await expectOutput(["get", "--", "-p"], "-p\n--x\n");
  await expectOutput(["get", "p/a", "--count-only"], /^\{"count":1,/, EXIT.ok, { environment: { D_ENGINE_OUTPUT: "json" } });
  assert.equal((await runCli(["put", "p/xml", "x"], { environment: { D_ENGINE_OUTPUT: "xml" } })).code, EXIT.usage);
  await expectOutput(["get", "p/xml"], "", EXIT.negative);
  await expectOutput(["--output", "json", "get", "p/a", "--count-only"], /^\{"count":1,/, EXIT.ok);
});

test("binary values are read from standard input and printed marked, or verbatim with --raw", async () => {
  const value = Uint8Array.from({ length: 256 }, (_, i) => i);
  await expectOutput(["put", "bin/a"], /^revision/, EXIT.ok, { stdin: value });
  assert.deepEqual([...(await runCli(["get", "bin/a", "--raw"])).bytes], [...value]);
  await expectOutput(["get", "bin/a"], `bin/a\n0x${Buffer.from(value).toString("hex")}\n`);
  const [kv] = (await json(["get", "bin/a"])).kvs;
  assert.deepEqual(kv.value, { base64: Buffer.from(value).toString("base64") });
  await expectOutput(["txn"], "SUCCESS\n\nOK\n", EXIT.ok, { stdin: '\nput "bin/\\xff" "\\x00"\n' });
  await expectOutput(["get", "bin/", "--prefix", "--keys-only"], "bin/a\n0x62696e2fff\n");
  const keys = (await json(["get", "bin/", "--prefix"])).kvs.map(({ key }: { key: unknown }) => key) as unknown;
  assert.deepEqual(keys, ["bin/a", { base64: Buffer.from("bin/\xff", "latin1").toString("base64") }]);
  await expectOutput(["put", "bin/empty", ""], /^revision/);
  await expectOutput(["get", "bin/empty"], "bin/empty\n\n");
  await expectOutput(["get", "bin/", "--prefix", "--raw"], "", EXIT.usage);
});

test("get reads ranges with an order, a limit, a count or a past revision", async () => {
  for (const [key, value] of [
    ["r/1", "c"],
    ["r/2", "a"],
    ["r/3", "b"],
  ] as const)
    await runCli(["put", key, value]);
  const pastRevision = await revision();
  await runCli(["put", "r/1", "z"]);
  await expectOutput(["get", "r/1", "r/3"], "r/1\nz\nr/2\na\n");
  await expectOutput(["get", "r/", "--prefix", "--keys-only"], "r/1\nr/2\nr/3\n");
  await expectOutput(["get", "r/", "--prefix", "--print-value-only", "--sort-by", "value", "--order", "descend"], "z\nb\na\n");
  await expectOutput(["get", "r/1", "--rev", String(pastRevision)], "r/1\nc\n");
  await expectOutput(["get", "r/", "--prefix", "--rev", String(pastRevision), "--print-value-only"], "c\na\nb\n");
  await expectOutput(["get", "r/", "--prefix", "--count-only"], "3\n");
  await expectOutput(["get", "none/", "--prefix", "--count-only"], "0\n");
  await expectOutput(["get", "r/1", "--consistency", "s"], "r/1\nz\n");
  const limited = await runCli(["get", "r/", "--prefix", "--limit", "1"]);
  assert.deepEqual([limited.stdout, limited.stderr], ["r/1\nz\n", "showing 1 of 3 keys\n"]);
  const future = await runCli(["get", "r/1", "--rev", "999999"]);
  assert.deepEqual([future.code, future.stdout], [EXIT.rejected, ""]);
  assert.match(future.stderr, /future revision/);
});

test("get prints multiple pages at a single revision", async () => {
  const lines = Array.from({ length: 2_500 }, (_, i) => `many/${String(i).padStart(5, "0")}`);
  for (let i = 0; i < lines.length; i += 100)
    await expectOutput(["txn"], /^SUCCESS/, EXIT.ok, {
      stdin: `\n${lines
        .slice(i, i + 100)
        .map((key) => `put ${key} ${key}`)
        .join("\n")}\n`,
    });
  await expectOutput(["get", "many/", "--prefix", "--keys-only"], lines.map((line) => `${line}\n`).join(""));
  await expectOutput(["tree", "many/", "--depth", "1"], /^many\/\n├─ \w+ \(\d+ B\)\n/);
  await expectOutput(["del", "many/", "--prefix"], "2500\n");
});

test("del prints how many keys it deleted, and which", async () => {
  for (const key of ["d/1", "d/2", "d/3"]) await runCli(["put", key, "v"]);
  await expectOutput(["del", "d/1"], "1\n");
  await expectOutput(["del", "d/1"], "0\n", EXIT.negative);
  await expectOutput(["del", "d/2", "--prev-kv"], "1\nd/2\nv\n");
  const { deleted, prevKvs } = await json(["del", "d/", "--prefix", "--prev-kv"]);
  assert.deepEqual([deleted, prevKvs.length, prevKvs[0].key], [1, 1, "d/3"]);
});

test("txn prints whether the comparisons succeeded and the result of each kind of operation", async () => {
  await runCli(["put", "t/a", "1"]);
  const stdin = 'value("t/a") = "1"\nmod("t/a") > 0\n\nput t/a 2\nget t/a\ndel t/none\n\nget t/a\n';
  await expectOutput(["txn"], "SUCCESS\n\nOK\n\nt/a\n2\n\n0\n", EXIT.ok, { stdin });
  await expectOutput(["txn"], "FAILURE\n\nt/a\n2\n", EXIT.negative, { stdin });
  const { succeeded, results } = await json(["txn"], EXIT.negative, { stdin });
  assert.equal(succeeded, false);
  assert.equal(results[0].kvs[0].value, "2");
  const invalid = await runCli(["txn"], { stdin: "nonsense\n" });
  assert.deepEqual([invalid.code, invalid.stdout], [EXIT.usage, ""]);
  assert.equal((await runCli(["txn"], { stdin: Uint8Array.of(255) })).code, EXIT.usage);
});

test("leases can be granted, listed, shown, renewed and revoked, and a missing lease exits with status 1", async () => {
  const { id, ttlSeconds } = await json(["lease", "grant", "60"]);
  assert.match(id, /^[0-9a-f]{16}$/);
  assert.equal(ttlSeconds, 60);
  await expectOutput(["lease", "grant", "60", "--id", "abc"], "0000000000000abc\n");
  assert.equal((await runCli(["lease", "grant", "60", "--id", "abc"])).code, EXIT.rejected);
  await expectOutput(["put", "l/a", "v", "--lease", id as string], /^revision/);
  assert.equal((await json(["get", "l/a"])).kvs[0].lease, id);
  assert.deepEqual((await json(["lease", "timetolive", id as string, "--keys"])).keys, ["l/a"]);
  await expectOutput(["lease", "timetolive", id as string, "--keys"], /^\d+ of 60 seconds remaining\nl\/a\n$/);
  assert.deepEqual((await json(["lease", "list"])).toSorted(), ["0000000000000abc", id].toSorted());
  await expectOutput(["lease", "keep-alive", "abc", "--once"], "renewed for 60 seconds\n");
  await expectOutput(["lease", "revoke", id as string], /^revision \d+\n$/);
  await expectOutput(["get", "l/a"], "", EXIT.negative);
  for (const command of ["timetolive", "revoke"]) {
    const missing = await runCli(["lease", command, id as string]);
    assert.deepEqual([missing.code, missing.stdout], [EXIT.negative, ""]);
    assert.match(missing.stderr, new RegExp(`^(d-engine: )?lease ${id} not found\n$`));
  }
  await expectOutput(["lease", "keep-alive", id as string, "--once"], "", EXIT.negative);
  await expectOutput(["lease", "revoke", "abc"], /^revision/);
  await expectOutput(["lease", "list"], "");
  for (const args of [
    ["lease", "grant", "0"],
    ["lease", "grant", "1e3"],
    ["lease", "revoke", "xyz"],
  ])
    assert.equal((await runCli(args)).code, EXIT.usage, args.join(" "));
});

test("watch prints past and new changes as text and JSON, and can run a command for each change", async () => {
  const start = await revision();
  await runCli(["put", "w/a", "1"]);
  await runCli(["put", "w/a", "2"]);
  await runCli(["del", "w/a"]);
  const watchArgs = ["watch", "w/", "--prefix", "--rev", String(start + 1), "--count", "3"];
  await expectOutput(watchArgs, "PUT\nw/a\n1\nPUT\nw/a\n2\nDELETE\nw/a\n\n");
  await expectOutput([...watchArgs, "--prev-kv"], "PUT\nw/a\n1\nPUT\nw/a\n1\nw/a\n2\nDELETE\nw/a\n2\nw/a\n\n");
  const lines = (await runCli([...watchArgs, "-o", "json"])).stdout
    .trimEnd()
    .split("\n")
    .map((line) => JSON.parse(line) as Record<string, unknown>);
  assert.deepEqual(
    lines.map(({ kind, revision: eventRevision, key, value }) => [kind, eventRevision, key, value]),
    [
      ["put", start + 1, "w/a", "1"],
      ["put", start + 2, "w/a", "2"],
      ["delete", start + 3, "w/a", undefined],
    ],
  );
  const directory = temporaryDirectory();
  const file = path.join(directory, "seen");
  const script = `const fields = ["EVENT_TYPE", "KEY", "VALUE", "REVISION"].map((name) => process.env["ETCD_WATCH_" + name]);
    process.stdin.toArray().then((input) => fs.appendFileSync(process.argv[1], fields.join(" ") + "\\n" + input.join("")));`;
  await runCli([...watchArgs, "--", "node", "-e", script, file], { environment: { PATH: process.env["PATH"] ?? "" } });
  const seen = readFileSync(file, "utf8").trimEnd().split("\n");
  assert.deepEqual([seen[0], seen[4]], [`PUT w/a 1 ${start + 1}`, `DELETE w/a  ${start + 3}`]);
  assert.deepEqual(JSON.parse(seen[1] ?? ""), lines[0]);
  const failing = await runCli([...watchArgs, "--count", "1", "--", "node", "-e", "process.exit(3)"], {
    environment: { PATH: process.env["PATH"] ?? "" },
  });
  assert.deepEqual([failing.code, failing.stderr], [EXIT.ok, "node exited with status 3\n"]);
  const absent = await runCli([...watchArgs, "--count", "1", "--", "no-such-command"], {
    environment: { PATH: process.env["PATH"] ?? "" },
  });
  // Wine's shell has its own exit status for an unknown command.
  assert.match(absent.stderr, IS_WINE ? /status 9009/ : /cannot run ".*": command not found/);
});

test("a watch's command receives NUL bytes and large values", async () => {
  const start = await revision();
  const value = new Uint8Array(300_000).fill(120);
  await runCli(["put", "w/zero"], { stdin: Uint8Array.of(0, 1) });
  await runCli(["put", "w/large"], { stdin: value });
  const environment = { PATH: process.env["PATH"] ?? "" };
  const args = ["watch", "w/", "--prefix", "--rev", String(start + 1), "--count", "2", "-o", "json", "--"];
  const result = await runCli(
    [
      ...args,
      "node",
      "-e",
      `const value = process.env.ETCD_WATCH_VALUE;
      assert(value === undefined || value === "0x0001");
      process.stdin.toArray().then((input) => assert(input.join("").length > (value === undefined ? 300000 : 10)));`,
    ],
    { environment },
  );
  assert.deepEqual([result.code, result.stderr], [EXIT.ok, ""]);
});

test("watch rejects a compacted revision and exits cleanly on a signal", async () => {
  await runCli(["put", "w/c", "1"]);
  await runCli(["put", "w/c", "2"]);
  const compactRevision = await revision();
  await expectOutput(["compact", String(compactRevision)], `compacted to revision ${compactRevision}\n`);
  assert.equal((await runCli(["compact", String(compactRevision)])).code, EXIT.rejected);
  assert.equal((await runCli(["compact", "-1"])).code, EXIT.usage);
  await expectOutput(["watch", "z", "a"], "", EXIT.rejected);
  const past = await runCli(["watch", "w/c", "--rev", "1"]);
  assert.equal(past.code, EXIT.rejected);
  assert.match(past.stderr, new RegExp(`history before revision ${compactRevision} has been compacted`));
  const old = await runCli(["get", "w/c", "--rev", "1"]);
  assert.deepEqual([old.code, old.stdout], [EXIT.rejected, ""]);
  const controller = new AbortController();
  const watching = runCli(["watch", "w/live", "--rev", String(compactRevision + 1)], {
    signal: controller.signal,
    onPrint: () => controller.abort(),
  });
  await runCli(["put", "w/live", "now"]);
  const { code, stdout } = await watching;
  assert.deepEqual([code, stdout], [EXIT.ok, "PUT\nw/live\nnow\n"]);
});

test("tree and locks list existing keys and locks", async () => {
  for (const key of ["tree/a/b", "tree/a/c", "tree/d", "tree//e"]) await runCli(["put", key, ""]);
  await expectOutput(
    ["tree", "tree/"],
    "tree/\n├─ / (1 key, 7 B)\n│  └─ e (7 B)\n├─ a/ (2 keys, 16 B)\n│  ├─ b (8 B)\n│  └─ c (8 B)\n└─ d (6 B)\n",
  );
  assert.deepEqual(await json(["tree", "tree", "--depth", "1"]), [{ key: "tree/", kind: "directory", keys: 4, bytes: 29 }]);
  await expectOutput(["search", "A/", "tree/", "-i"], "tree/a/b\ntree/a/c\n");
  await expectOutput(["search", "a/", "tree/", "--in", "values"], "", EXIT.negative);
  await expectOutput(["tree", "none/"], "", EXIT.negative);
  await expectOutput(["tree", "tree/", "--depth", "0"], "", EXIT.usage);
  const { id } = await json(["lease", "grant", "60"]);
  await runCli(["put", `locks/x/${String(id).replace(/^0+/, "")}`, "me", "--lease", id as string]);
  await expectOutput(["put", "none/0", "the id of no lease"], /./);
  const [lock] = (await json(["lock-holder", "list", "locks/"])).locks;
  assert.deepEqual([lock.name, lock.holders[0].lease, lock.holders[0].owner, lock.waiting], ["locks/x", id, "me", 0]);
  await expectOutput(
    ["lock-holder", "list", "locks/"],
    /^name +kind +mode +holder lease +token +held for +waiting +longest wait +owner\nlocks\/x /,
  );
  await expectOutput(["lock-holder", "list", "none/"], "", EXIT.negative);
  await runCli(["lease", "revoke", id as string]);
});

test("tree prints a deeply nested key without a stack overflow", async () => {
  const stdin = `\nput "slashes${"/".repeat(20_000)}" x\n`;
  await expectOutput(["txn"], /^SUCCESS/, EXIT.ok, { stdin });
  await expectOutput(["tree", "slashes"], /^└─ slashes\//);
  assert.equal((await runCli(["tree", "slashes", "-o", "json"])).code, EXIT.ok);
  await runCli(["del", "slashes", "--prefix"]);
});

test("the member, endpoint and status commands show a single member as leader", async () => {
  const [member] = await json(["member", "list"]);
  assert.equal(member.name, "default");
  assert.deepEqual(member.clientUrls, [`http://${server.address}`]);
  await expectOutput(["member", "list"], /^id +name +role +peer urls +client urls\n[0-9a-f]{16} +default +voter /);
  const [status] = await json(["endpoint", "status"]);
  assert.deepEqual(
    [status.endpoint, status.role, status.memberId, status.leader],
    [server.address, "leader", member.id, member.id],
  );
  await expectOutput(["endpoint", "status", "--cluster"], /^endpoint +id +version +data +role[\s\S]*leader/);
  const [health] = await json(["endpoint", "health"]);
  assert.equal(health.healthy, true);
  await expectOutput(["endpoint", "health", "--cluster"], /is healthy: responded in [\d.]+ ms\n$/);
  const clusterStatus = await json(["status"]);
  assert.deepEqual([clusterStatus.members, clusterStatus.role], [[{ id: member.id, name: "default" }], "leader"]);
  await expectOutput(
    ["status"],
    /^cluster +[0-9a-f]{16}\nleader +default \([0-9a-f]{16}\), term \d+\nmembers +default\nrevision +\d+\nhistory +from revision \d+.*\nkeys +\d+\n/,
  );
  for (const args of [
    ["member", "promote", "zzz"],
    ["move-leader", "zzz"],
    ["member", "add"],
  ])
    assert.equal((await runCli(args)).code, EXIT.usage, args.join(" "));
  await expectOutput(["move-leader", member.id as string], `leadership transferred to default (${member.id})\n`);
  await expectOutput(["member", "repair", member.id as string], /^id +name .*\n[0-9a-f]{16} +default +voter /);
  await expectOutput(["upgrade", "finish"], "cluster is at feature level 2\n");
  assert.deepEqual(clusterStatus.featureLevels, { cluster: 2, newest: 2, heldBackBy: [] });
});

test("member list --watch reprints the list when a member changes", { timeout: 30_000 }, async () => {
  const [member] = await json(["member", "list"]);
  const stop = new AbortController();
  const tables: string[] = [];
  const watching = runCli(["member", "list", "--watch"], {
    signal: stop.signal,
    onPrint: (text) => {
      if (text !== "\n") tables.push(text);
      if (tables.length === 1) void runCli(["member", "update", member.id as string, "http://10.0.0.9:2380"]);
      else if (tables.length === 2) stop.abort();
    },
  });
  assert.equal((await watching).code, EXIT.ok);
  assert.match(tables[1]!, /^id +name .*\n[0-9a-f]{16} +default +voter +http:\/\/10\.0\.0\.9:2380 /);
});

/** @guarantee cli-exit-status */
test("snapshot save writes a complete file or none", async () => {
  const directory = temporaryDirectory();
  const file = path.join(directory, "backup");
  await expectOutput(["snapshot", "save", file], /^saved \S+ (Ki|Mi)?B to /);
  assert.deepEqual(readdirSync(directory), ["backup"]);
  const report = await json(["snapshot", "status", file]);
  const expected = [await revision(), (await json(["get", "--all", "--count-only"])).count, statSync(file).size];
  assert.deepEqual([report.revision, report.keys, report.bytes], expected);
  const nowhere = await runCli(["snapshot", "save", path.join(directory, "no/such/directory")]);
  assert.equal(nowhere.code, EXIT.usage);
  const aborted = new AbortController();
  aborted.abort();
  const interrupted = await runCli(["snapshot", "save", path.join(directory, "half")], { signal: aborted.signal });
  assert.deepEqual([interrupted.code, readdirSync(directory)], [EXIT.unavailable, ["backup"]]);
});

test("serve starts a new cluster from the directory created by snapshot restore", { timeout: 60_000 }, async (context) => {
  const directory = temporaryDirectory();
  const file = path.join(directory, "backup");
  await runCli(["put", "kept", "yes"]);
  await runCli(["snapshot", "save", file]);
  await runCli(["put", "kept", "no"]);
  const old = await revision();
  const dataDir = path.join(directory, "data");
  // These flags come from etcd's equivalent command.
  const etcdFlags = [
    "--mark-compacted",
    "--initial-cluster-token",
    "t",
    "--initial-advertise-peer-urls",
    "http://127.0.0.1:2380",
  ];
  const restored = await json(["snapshot", "restore", file, "--data-dir", dataDir, "--bump-revision", "1000", ...etcdFlags]);
  assert.equal(restored.revision, old - 1 + 1000);
  const { address } = await startServer(context, ["--initial-cluster-state", "existing"], directory);
  const endpoints = ["--endpoints", address];
  await expectOutput(["get", "kept", ...endpoints], "kept\nyes\n");
  const past = await runCli(["watch", "kept", "--rev", String(old), ...endpoints]);
  assert.equal(past.code, EXIT.rejected, "a client that has seen later revisions than the backup's gets an error");
  const clusters = await Promise.all(
    [[], endpoints].map(async (flags) => (await json(["status", ...flags])).clusterId as string),
  );
  assert.notEqual(clusters[0], clusters[1]);
});

test("members are added and removed, and rejected changes exit with status 4", async () => {
  const added = await json(["member", "add", "http://10.0.0.2:2380", "--learner"]);
  const { id } = (added as readonly { readonly id: string; readonly name: string }[]).find(({ name }) => name === "")!;
  for (const [subcommand = "", ...args] of [
    ["add", "http://10.0.0.2:2380"],
    ["add", "10.0.0.3"],
    ["promote", id],
    ["promote", "abc"],
    ["remove", "abc"],
    ["update", "abc", "http://10.0.0.2:2380"],
  ])
    assert.equal((await runCli(["member", subcommand, ...args])).code, EXIT.rejected, `${subcommand} ${args.join(" ")}`);
  assert.equal((await json(["member", "remove", id])).length, 1);
});

test("check perf deletes its keys even if it is interrupted", async () => {
  const controller = new AbortController();
  const interrupted = runCli(["check", "perf", "--seconds", "600", "--clients", "2"], { signal: controller.signal });
  while ((await runCli(["get", "d-engine/check-perf/", "--prefix", "--count-only"])).stdout === "0\n");
  controller.abort();
  await interrupted;
  await expectOutput(["get", "d-engine/check-perf/", "--prefix", "--count-only"], "0\n");
});

test("a signal interrupts the wait for standard input, and oversized input is rejected", async () => {
  const controller = new AbortController();
  const waiting = runCli(["put", "in/a"], { signal: controller.signal, stdin: new Readable({ read() {} }) });
  controller.abort();
  assert.deepEqual(await waiting.then(({ code, stderr }) => [code, stderr]), [EXIT.unavailable, "d-engine: interrupted\n"]);
  const chunk = new Uint8Array(1 << 20);
  let remaining = 70;
  const endless = new Readable({
    read() {
      this.push(remaining-- > 0 ? chunk : null);
    },
  });
  assert.equal((await runCli(["put", "in/a"], { stdin: endless })).code, EXIT.usage);
  assert.equal((await runCli(["put", "in/a"], { stdin: new Uint8Array(3 << 20) })).code, EXIT.rejected);
  await expectOutput(["get", "in/a"], "", EXIT.negative);
});

test("check perf prints its measurements and deletes its keys", async () => {
  const result = await runCli(["check", "perf", "--seconds", "1", "--clients", "4", "-o", "json"]);
  const report = JSON.parse(result.stdout) as Readonly<Record<string, unknown>>;
  assert.ok((report["writesPerSecond"] as number) > 0 && report["failures"] === 0, result.stdout);
  // Whatever this machine's speed, the verdict and the exit status must agree.
  assert.equal(result.code, report["pass"] === true ? EXIT.ok : EXIT.negative);
  await expectOutput(["get", "d-engine/check-perf/", "--prefix", "--count-only"], "0\n");
  await runCli(["put", "d-engine/check-perf/mine", "x"]);
  const other = await runCli(["check", "perf", "--seconds", "1"]);
  assert.equal(other.code, EXIT.usage, "check perf does not delete other keys");
  await expectOutput(["del", "d-engine/check-perf/mine"], "1\n");
});

/** @guarantee cli-exit-status */
test("a command exits with status 3 if no server responds", async (context) => {
  for (const args of [
    ["get", "a"],
    ["put", "a", "b"],
    ["watch", "a"],
    ["lock", "n"],
    ["status"],
    ["member", "list"],
    ["endpoint", "status"],
  ]) {
    const { code, stdout, stderr } = await runCli([...args, "--endpoints", "127.0.0.1:1"]);
    assert.deepEqual([code, stdout], [EXIT.unavailable, ""], args.join(" "));
    assert.match(stderr, /127\.0\.0\.1:1/);
  }
  await expectOutput(["endpoint", "health", "--endpoints", "127.0.0.1:1"], /is unhealthy/, EXIT.negative);
  const hung = net.createServer(() => {});
  context.after(() => hung.close());
  await new Promise<void>((resolve) => void hung.listen(0, "127.0.0.1", () => resolve()));
  const hungAddress = `127.0.0.1:${(hung.address() as net.AddressInfo).port}`;
  const slow = await runCli(["put", "x", "y", "--endpoints", hungAddress, "--timeout", "200ms"]);
  assert.equal(slow.code, EXIT.unavailable, "the request was never sent, because the endpoint is not a server");
});

/**
 * @guarantee cli-exit-status
 *
 * Scripts can rely on the exit behavior of `d-engine`.
 *
 * - A command run under `d-engine lock` receives SIGTERM if the lock is lost, a tenth of the TTL before another
 *   client can acquire it, and is killed once another client can. The CLI then exits with status 4, regardless
 *   of the command's own status.
 * - A lock survives a server outage that ends within its TTL.
 * - The `snapshot save` command writes either a complete file or none.
 * - On the first SIGTERM, a leader transfers leadership before exiting.
 *
 * Exceptions:
 *
 * - Child processes started by the command are not killed.
 * - If the whole machine is suspended, its processes learn of the loss only after it resumes. If an action must
 *   not happen twice, check the fencing token (`D_ENGINE_LOCK_TOKEN`) at the resource that it affects.
 */
test("if a server accepts a call but never responds, a write exits with status 5 and a read with 3, even on a signal", async (context) => {
  const codec = (bytes: Uint8Array): Uint8Array => bytes;
  const codecs = { encodeRequest: codec, decodeRequest: codec, encodeResponse: codec, decodeResponse: codec };
  const controller = new AbortController();
  let aborts = false;
  const silent = new ListeningServer();
  context.after(() => silent.close());
  for (const name of ["Put", "Range"])
    silent.add({ path: `/etcdserverpb.KV/${name}`, kind: "unary", ...codecs }, () => {
      if (aborts) controller.abort();
      return new Promise<Uint8Array>(() => {});
    });
  // The requests with which a client connects to etcd. Each response has an empty header.
  for (const name of ["KV/Txn", "Maintenance/Status", "Cluster/MemberList"])
    silent.add({ path: `/etcdserverpb.${name}`, kind: "unary", ...codecs }, () =>
      // The status also names a leader.
      Promise.resolve(name === "Maintenance/Status" ? Uint8Array.of(0x0a, 0, 0x20, 1) : Uint8Array.of(0x0a, 0)),
    );
  const port = await silent.listen();
  const args = ["--endpoints", `127.0.0.1:${port}`, "--timeout", "300ms"];
  const write = await runCli(["put", "a", "b", ...args]);
  assert.deepEqual([write.code, write.stdout], [EXIT.mayHaveApplied, ""]);
  assert.match(write.stderr, /the change may have been applied/);
  assert.equal((await runCli(["get", "a", ...args])).code, EXIT.unavailable);
  aborts = true;
  const long = ["--endpoints", `127.0.0.1:${port}`, "--timeout", "1h"];
  const interrupted = await runCli(["put", "a", "b", ...long], { signal: controller.signal });
  assert.equal(interrupted.code, EXIT.mayHaveApplied);
  assert.deepEqual(
    await runCli(["get", "a", ...long], { signal: controller.signal }).then(({ code, stderr }) => [code, stderr]),
    [EXIT.unavailable, "d-engine: interrupted\n"],
  );
});

test("invalid endpoints, certificates and durations are usage errors", async () => {
  const file = path.join(server.directory, "empty.pem");
  writeFileSync(file, "");
  for (const args of [
    ["--endpoints", ""],
    ["--endpoints", "a b:1"],
    ["--timeout", "5"],
    ["--timeout", "0s"],
    ["--timeout", "48h"],
    ["--cacert", "/no/such/file"],
    ["--cert", file],
  ]) {
    const { code, stdout } = await runCli(["get", "a", ...args]);
    assert.deepEqual([code, stdout], [EXIT.usage, ""], args.join(" "));
  }
});
