/**
 * Runs the single executable in a directory of its own, with an empty PATH, and without a home or a temporary directory.
 * D_ENGINE_TEST_EXECUTABLE names a file that this Node.js has built. Otherwise the test builds one.
 */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { once } from "node:events";
import { chmodSync, copyFileSync, readFileSync, readdirSync, statSync, writeFileSync } from "node:fs";
import path from "node:path";
import { after, before, test, type TestContext } from "node:test";
import { connect, defineMachine } from "d-engine";
import { WebSocket } from "ws";
import { EXIT } from "../../src/cli/exit.ts";
import { program } from "../../src/cli/program.ts";
import { CliProcess } from "../../src/cli/test/processes.ts";
import { freePorts } from "../../src/host/network/node-free-ports.ts";
import { startMemoryS3 } from "../support/memory-s3.ts";
import { CLI, repoPath } from "../support/paths.ts";
import { PostgresServer, WITHOUT_POSTGRES } from "../support/postgres.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { run } from "../support/toolchain.ts";

type Variables = Readonly<Record<string, string>>;

const OPTIONS = { timeout: 600_000 };
const IS_LINUX = process.platform === "linux";
const READY = /ready to serve client requests/;
const COMMANDS = program.commands.flatMap((group) =>
  group.commands.length === 0 ? [group.name()] : group.commands.map((command) => `${group.name()} ${command.name()}`),
);

const [home, files] = [temporaryDirectory(), temporaryDirectory()];
const executable = path.join(home, "d-engine");
const file = (name: string): string => path.join(files, name);
/** Not even root can create a directory below a file. */
const ISOLATED = { PATH: "", HOME: path.join(executable, "home"), TMPDIR: path.join(executable, "tmp") };
const WITH_TMPDIR = { TMPDIR: files };
const untried = new Set(COMMANDS);
let node = process.execPath;

before(() => {
  const succeed = (command: string, ...args: string[]): void => {
    const { status, output } = run(files, command, args);
    assert.equal(status, 0, output);
  };
  const built = process.env["D_ENGINE_TEST_EXECUTABLE"];
  // A Node.js that is split into shared libraries, as distributions build it, cannot become one file.
  const isShared = process.config.variables.node_shared_openssl;
  if (built === undefined && IS_LINUX && isShared) {
    const name = `node-linux-${process.arch}`;
    succeed("npm", "install", "--prefix", file("node"), "--ignore-scripts", "--no-audit", "--no-save", `${name}@26`);
    node = file(`node/node_modules/${name}/bin/node`);
  }
  if (built === undefined) succeed(node, repoPath("scripts/executable/build.ts"), file("release"));
  copyFileSync(built ?? file("release/d-engine"), executable);
  chmodSync(home, 0o555);
}, OPTIONS);
after(() => chmodSync(home, 0o755));

function start(t: TestContext, line: string, variables: Variables = {}): CliProcess {
  for (const command of COMMANDS) if (`${line} `.startsWith(`${command} `)) untried.delete(command);
  return new CliProcess(t, line.split(" "), { command: [executable], cwd: home, environment: { ...ISOLATED, ...variables } });
}

/** Returns a function that runs a command line, checks its exit status, and resolves to its output. */
function createCli(t: TestContext, variables: Variables = {}) {
  return async (line: string, { status = EXIT.ok as number, stdin = "" } = {}): Promise<string> => {
    const command = start(t, line, variables);
    command.child.stdin!.end(stdin);
    assert.equal(await command.exited, status, `${line}\n${command.stdout}${command.stderr}`);
    return command.stdout;
  };
}

async function stop(command: CliProcess): Promise<void> {
  command.child.kill("SIGTERM");
  assert.equal(await command.exited, EXIT.ok, command.stderr);
}

/** Starts a server with its data in `file(name)`. `ready` resolves once it has a quorum. */
async function serve(t: TestContext, name: string, flags = "", variables: Variables = {}) {
  const [port] = await freePorts(1);
  const address = `127.0.0.1:${port}`;
  const line = `serve --name ${name} --data-dir ${file(name)} --listen-client-urls http://${address} ${flags}`;
  const server = start(t, line.trim(), variables);
  const ready = () => server.waitForOutput(READY);
  return { server, address, ready, cli: createCli(t, { D_ENGINE_ENDPOINTS: address, ...variables }) };
}

async function peerUrls(count: number): Promise<string[]> {
  return (await freePorts(count)).map((port) => `http://127.0.0.1:${port}`);
}

test("it is at most 15 MB larger than its Node.js, and starts no slower than the package", OPTIONS, async (t) => {
  const addedBytes = statSync(executable).size - statSync(node).size;
  t.diagnostic(`${addedBytes} bytes`);
  assert.ok(addedBytes <= 15_000_000);
  const measureMs = async (command: string[], args: string[]): Promise<number> => {
    const startedAt = performance.now();
    const child = new CliProcess(t, args, { command, environment: { NODE_COMPILE_CACHE: file("cache") } });
    await child.waitForOutput(args[0] === "serve" ? READY : /d-engine/);
    const elapsedMs = performance.now() - startedAt;
    child.child.kill();
    await child.exited;
    return elapsedMs;
  };
  const serveArgs = () => ["serve", "--data-dir", temporaryDirectory(), "--listen-client-urls=http://127.0.0.1:0"];
  for (const args of [() => ["version"], serveArgs]) {
    // This fills the package's compile cache.
    await measureMs([node, CLI], args());
    const ratios: number[] = [];
    const median = (): number => ratios.toSorted((a, b) => a - b)[ratios.length >> 1]!;
    // A busy machine needs more rounds.
    while (ratios.length < 9 || (median() > 1 && ratios.length < 61))
      ratios.push((await measureMs([executable], args())) / (await measureMs([node, CLI], args())));
    t.diagnostic(`${args()[0]}: ${median().toFixed(2)} of the package's time`);
    assert.ok(median() <= 1);
  }
});

test("it serves on several threads, with the dashboard, WebSockets, signed tokens and a log file", OPTIONS, async (t) => {
  writeFileSync(file("serve.yaml"), `server-threads: 3\nlog-format: text\nlog-outputs: stderr,${file("serve.log")}\n`);
  writeFileSync(file("serve.toml"), 'name = "from-toml"\n');
  writeFileSync(file("token.key"), "k".repeat(32));
  const tokens = `--auth-token jwt,sign-method=HS256,priv-key=${file("token.key")}`;
  const { server, address, ready, cli } = await serve(t, "threads", `--config-file ${file("serve.yaml")} ${tokens}`);
  await ready();
  if (IS_LINUX) await server.waitForOutput(/3 server threads/);
  assert.match(await cli(`config print --config-file ${file("serve.toml")}`), /from-toml/);
  await cli(`config check --config-file ${file("serve.yaml")}`);
  // Each connection goes to a random thread.
  for (let attempt = 0; attempt < 20; attempt++) {
    const page = await fetch(`http://${address}/?file=app.js`, { headers: { connection: "close" } });
    assert.ok(page.ok && (await page.text()).length > 100_000);
    const socket = new WebSocket(`ws://${address}/v3/kv/put`);
    await once(socket, "open");
    socket.send('{"key":"YQ=="}');
    assert.match(String(await once(socket, "message")), /revision/);
    socket.close();
  }
  for (const line of [
    ...["user add root --new-user-password secret", "role add root", "user grant-role root root", "user add ann --no-password"],
    ...["role add reader", "role grant-permission reader read a", "user grant-role ann reader", "role get reader", "role list"],
    ...["user get ann", "user list", "user revoke-role ann reader", "role revoke-permission reader a", "role delete reader"],
    ...[
      "limit set user ann --max-keys 1",
      "limit list",
      "limit delete user ann",
      "user delete ann",
      "auth status",
      "auth enable",
    ],
  ])
    await cli(line);
  await cli("get a", { status: EXIT.rejected });
  await cli("user change-password root --new-user-password second --user root:secret");
  await cli(`auth recover --data-dir ${file("threads")} --new-user-password third`);
  await cli("auth disable --user root:third");
  await stop(server);
  assert.match(readFileSync(file("serve.log"), "utf8"), READY);
});

test("the commands for keys, leases and features work", OPTIONS, async (t) => {
  const { address, ready, cli } = await serve(t, "features");
  await ready();
  const variables = { D_ENGINE_ENDPOINTS: address };
  await using client = await connect(address);
  const [lock, permit] = [await client.lock("held"), await client.semaphore("slots", { permits: 1 }).acquire()];
  client.schedule("nightly", "0 3 * * *", () => {});
  await client.rateLimiter("api", { max: 5, windowMs: 600_000 }).consume("ann");
  await client.cache("pages").set("home", "hello");
  const counter = defineMachine({ name: "counter", initial: { count: 0 }, commands: { add: (state) => ++state.count } });
  const machine = await client.machine(counter);
  await cli("machine execute counter add");
  assert.equal(await cli("machine get counter count"), "1\n");
  await cli("machine upgrade counter");
  await machine.close();
  const exported = await cli("put a 1").then(() => cli("export --prefix a"));
  await cli("import --overwrite", { stdin: exported });
  await cli("txn", { stdin: "\nput a 2\n" });
  assert.equal(await cli("get a"), "a\n2\n");
  assert.match(await cli(`lock other -- ${executable} version`), /d-engine/);
  const subscriber = start(t, "channel subscribe news --count 1", variables);
  while (subscriber.child.exitCode === null) await cli('channel publish news "hello"');
  assert.match(subscriber.stdout, /hello/);
  const candidate = start(t, "elect leader me", variables);
  await candidate.waitForOutput(/me/);
  await stop(candidate);
  // Its exit status says whether the cluster is fast enough, which depends on the machine's load.
  await start(t, "check perf --seconds 1 --clients 1", variables).waitForOutput(/writes per second.*; 0 failed\n/);
  for (const line of [
    ...["watch a --rev 1 --count 1", "history a", "revert --prefix a --to 1 --yes", "put b 1", "tree", "search b", "delete b"],
    ...["lease grant 600 --id 7", "lease get 7", "lease list", "lease keep-alive 7 --once", "lease revoke 7"],
    ...["status", "doctor", "event list", "completion bash"],
    ...["lock-holder list", `lock-holder release held --fencing-token ${lock.token}`],
    ...["semaphore list", `semaphore release slots --fencing-token ${permit.token}`],
    ...["schedule list", ...["run", "list-runs", "pause", "resume"].map((verb) => `schedule ${verb} nightly`)],
    ...["distribution add shards s1", "distribution list", "distribution get shards", "distribution remove shards s1"],
    ...["rate-limit list", "rate-limit top api", "rate-limit get api ann", "rate-limit reset api ann"],
    ...["cache list", "cache list-keys pages", "cache get pages home", "cache delete pages home", "cache clear pages"],
    ...["machine list", "machine delete counter"],
    ...["session-store list", "session-store clear web", "compact 2"],
    ...[
      "queue add mail {} --id one --delay 1h --group g",
      "queue get mail one",
      "queue promote mail one",
      "queue cancel mail one",
    ],
    ...["queue retry mail one", "queue remove mail one", 'queue configure mail {"globalConcurrency":2}', "queue list"],
    ...['queue configure-group mail g {"concurrency":1}', "queue pause-group mail g", "queue resume-group mail g"],
    "queue upsert-schedule mail daily @daily {}",
    ...["run", "pause", "resume", "remove"].map((verb) => `queue ${verb}-schedule mail daily`),
    ...["list-jobs", "list-workers", "list-groups", "list-schedules", "pause", "resume"].map((verb) => `queue ${verb} mail`),
  ])
    await cli(line);
  const worker = start(t, `queue work mail -- ${executable} put worked 1`, variables);
  await cli("watch worked --rev 2 --count 1");
  await stop(worker);
  await cli("queue destroy mail");
  await cli("slow-request list --until 2000-01-01T00:00:00Z", { status: EXIT.negative });
});

test(
  "a cluster of three survives a crash, changes its members, and is recovered from a snapshot and a survivor",
  OPTIONS,
  async (t) => {
    const urls = await peerUrls(5);
    const cluster = `--initial-cluster n0=${urls[0]},n1=${urls[1]},n2=${urls[2]}`;
    const members = [];
    for (const n of [0, 1, 2]) members.push(await serve(t, `n${n}`, `--listen-peer-urls ${urls[n]} ${cluster}`));
    for (const { ready } of members) await ready();
    const { cli, server, address } = members[0]!;
    for (const line of [
      "move-leader n2",
      "endpoint health --cluster",
      "endpoint status",
      "endpoint hashkv",
      "upgrade finish",
      "member repair n1",
    ])
      await cli(line);
    await cli(`member update n1 ${urls[1]}`);

    members[2]!.server.child.kill("SIGKILL");
    await cli("put survived 1");
    await cli(`member add ${urls[3]} --learner`);
    await (await serve(t, "n3", `--listen-peer-urls ${urls[3]} --join ${urls[0]}`)).ready();
    for (const line of ["member promote n3", "member demote n3", "member replace n2 n3", "member remove n1", "member list"])
      await cli(line);
    await cli(`snapshot save ${file("snapshot.db")}`);
    await cli(`snapshot status ${file("snapshot.db")}`);
    await cli(`snapshot restore ${file("snapshot.db")} --name restored --data-dir ${file("restored")}`);
    const restored = await serve(t, "restored");
    await restored.ready();
    await restored.cli(`compare ${address}`);
    await stop(server);
    await cli(`survivor inspect ${file("n0")}`);
    assert.match(await cli(`recover --from-survivor ${file("n0")} --data-dir ${file("recovered")} --yes`), /recovered/);
  },
);

/** Two replicas find each other, and a restore of their backup has their write. */
async function discoverAndRestore(t: TestContext, name: string, url: string, variables: Variables = {}): Promise<void> {
  const replicas = [];
  const environment = { ...variables, D_ENGINE_PEER_JOIN_KEY: "k".repeat(32) };
  const settings = { D_ENGINE_DISCOVERY: url, D_ENGINE_BACKUP_URL: url, D_ENGINE_PEER_LISTEN: (await peerUrls(1))[0]! };
  assert.match(await createCli(t, { ...environment, ...settings })("check deployment"), /^ok: .* are atomic$/m);
  for (const [n, peerUrl] of (await peerUrls(2)).entries()) {
    const flags = `--listen-peer-urls ${peerUrl} --discovery ${url} --backup-url ${url} --leave-on-stop`;
    replicas.push(await serve(t, `${name}${n}`, flags, environment));
    await replicas[n]!.ready();
  }
  await replicas[0]!.cli("put shared 1");
  assert.equal(await replicas[1]!.cli("get shared"), "shared\n1\n");
  for (const { server } of replicas) await stop(server);
  const cli = createCli(t, variables);
  await cli(`backup list ${url}`);
  await cli(`backup verify ${url}`);
  await cli(`snapshot restore ${url} --name ${name} --data-dir ${file(name)}`);
  const restored = await serve(t, name);
  await restored.ready();
  assert.equal(await restored.cli("get shared"), "shared\n1\n");
}

test("discovery and backups work in S3, with the credentials of a profile", OPTIONS, async (t) => {
  const s3 = await startMemoryS3();
  t.after(() => s3.close());
  writeFileSync(file("credentials"), "[default]\naws_access_key_id=id\naws_secret_access_key=secret\n");
  await discoverAndRestore(t, "s3", s3.url, { AWS_SHARED_CREDENTIALS_FILE: file("credentials") });
});

test("discovery and backups work in PostgreSQL", { ...OPTIONS, skip: WITHOUT_POSTGRES }, async (t) => {
  const postgres = await PostgresServer.start();
  t.after(() => postgres.close());
  await discoverAndRestore(t, "postgres", postgres.url);
});

test("a replica with DNS discovery waits for bootstrap", OPTIONS, async (t) => {
  const [url] = await peerUrls(1);
  const flags = `--listen-peer-urls ${url} --discovery dns:localhost`;
  const { server, ready, cli } = await serve(t, "dns", flags, { D_ENGINE_PEER_JOIN_KEY: "k".repeat(32) });
  await server.waitForOutput(/bootstrap/);
  await cli(`bootstrap --data-dir ${file("dns")}`);
  await ready();
});

test("it issues certificates, and runs a temporary cluster", OPTIONS, async (t) => {
  for (const verb of ["create n1", "renew --all", "list", "rotate-ca add"])
    await createCli(t)(`cert ${verb} --dir ${file("certs")}`);
  assert.match(await createCli(t, WITH_TMPDIR)("dev --port 0", { stdin: "put a from-dev\nget a\n" }), /from-dev/);
});

const MOUNT = ["--map-root-user", "--mount", "sh", "-ec"];
const CANNOT_MOUNT = spawnSync("unshare", [...MOUNT, "mount -o remount,bind,ro /"]).status !== 0 && "requires mount namespaces";

test("it serves on a read-only file system with a volume", { ...OPTIONS, skip: CANNOT_MOUNT }, async (t) => {
  const volume = temporaryDirectory();
  const script = `mount -t tmpfs volume ${volume}; mount -o remount,bind,ro /; mount -o remount,bind,ro "$(findmnt -no target -T .)"
    PATH= exec ./d-engine serve --data-dir ${volume}/data --listen-client-urls http://127.0.0.1:0 --server-threads 2`;
  const server = new CliProcess(t, [...MOUNT, script], { command: ["unshare"], cwd: home });
  await server.waitForOutput(READY);
  await stop(server);
});

test("it moves a directory to SQLite, and recovers from it", OPTIONS, async (t) => {
  for (const recordStore of ["segments", "sqlite"]) {
    const { server, ready, cli } = await serve(t, "moved", `--record-store ${recordStore}`);
    await ready();
    await cli(`put ${recordStore} kept`);
    assert.match(await cli("get segments"), /kept/);
    assert.match(await cli("status"), new RegExp(`record store +${recordStore}`));
    await stop(server);
  }
  assert.match(await createCli(t)(`recover --from-survivor ${file("moved")} --yes`), /with 2 keys/);
});

test("every command has run, and none has written beside the executable", async (t) => {
  await createCli(t)("version");
  assert.deepEqual([...untried], []);
  assert.deepEqual(readdirSync(home), ["d-engine"]);
});
