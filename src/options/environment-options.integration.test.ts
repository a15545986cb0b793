/** Tests how `D_ENGINE_*` variables become options of Engine.open. */
import assert from "node:assert/strict";
import { existsSync, writeFileSync } from "node:fs";
import path from "node:path";
import { test } from "node:test";
import { serve } from "../cli/commands/serve.ts";
import { loadConfig } from "../cli/config/load-config.ts";
import { buildNodeConfig } from "../cli/config/node-config.ts";
import { SETTINGS } from "./server-settings.ts";
import { ETCD_FLAGS } from "../cli/test/etcd-flags.ts";
import { CliProcess } from "../cli/test/processes.ts";
import { run } from "../cli/test/run-cli.ts";
import { Engine, type EngineOptions, type LogRecord, type OpenOptions } from "../index.ts";
import { withEnvironment } from "./with-environment.ts";
import { MEMBER_SETTINGS } from "./member-settings.ts";
import { variableName } from "./setting.ts";
import { temporaryDirectory } from "../../test/support/temporary-directory.ts";
import { freeAddresses } from "../host/test/free-addresses.ts";
import { defaultDataDir } from "./default-data-dir.ts";

const KEY = "0123456789abcdef".repeat(4);

const withoutUndefined = (options: EngineOptions): EngineOptions => JSON.parse(JSON.stringify(options)) as EngineOptions;

/** Returns the options that Engine.open would use. */
const complete = (options: OpenOptions): Promise<EngineOptions> => withEnvironment(options, async (all) => withoutUndefined(all));

/** Returns every option, also the nested ones, under the name that the documented rule gives it. */
function byVariable(options: object, prefix = "D_ENGINE"): Map<string, unknown> {
  return new Map(
    Object.entries(options).flatMap(([option, value]): [string, unknown][] => {
      const name = [prefix, ...option.split(/(?=[A-Z])/).filter((word) => word !== "Ms")].join("_").toUpperCase();
      return [[name, value], ...(value instanceof Object ? byVariable(value as object, name) : [])];
    }),
  );
}

/**
 * @guarantee environment-variables
 *
 * Environment variables configure an application as they do the server.
 *
 * `Engine.open` and `d-engine serve` read the same variables (docs/reference/options.md), and an option overrides
 * its variable. A variable that is unknown or invalid, or that only the server implements and that decides which cluster a
 * member belongs to, is an error before anything is created.
 */
test("Engine.open and serve derive the same options from every variable, whose name follows from its option", async () => {
  const keyFile = path.join(temporaryDirectory(), "key");
  writeFileSync(keyFile, `${KEY}\n`);
  const common = {
    D_ENGINE_NAME: "n1",
    D_ENGINE_DATA_DIR: "/var/lib/n1",
    D_ENGINE_PEER_LISTEN: "https://0.0.0.0:2380",
    D_ENGINE_PEER_ADVERTISE: "https://n1:2380",
    D_ENGINE_BOOTSTRAP: "n1=https://n1:2380,n2=https://n2:2380",
    D_ENGINE_BOOTSTRAP_TOKEN: "blue",
    D_ENGINE_ROLE: "learner",
    D_ENGINE_LIMITS_MAX_KEYS: "40",
    D_ENGINE_LIMITS_MAX_PENDING_CALLS: "50",
    D_ENGINE_HISTORY_MAX_AGE: "10m",
    D_ENGINE_HISTORY_MIN_REVISIONS: "60",
    D_ENGINE_HISTORY_MAX_REVISIONS: "70",
    D_ENGINE_HISTORY_MAX_BYTES: "80000",
    D_ENGINE_IF_WIPED: "replace",
    D_ENGINE_PEER_REPLACE_AFTER: "5m",
    D_ENGINE_PEER_REMOVE_AFTER: "2h",
    D_ENGINE_FINISH_UPGRADE_AFTER: "3h",
    D_ENGINE_SLOW_REQUEST: "2s",
    D_ENGINE_PEER_PRIORITY: "7",
    D_ENGINE_HEARTBEAT: "50",
    D_ENGINE_ELECTION_TIMEOUT: "2s",
    D_ENGINE_LIMITS_MAX_DATA_BYTES: "1000000",
    D_ENGINE_LIMITS_MAX_REQUEST_BYTES: "2048",
    D_ENGINE_LIMITS_MAX_TXN_OPS: "20",
    D_ENGINE_LIMITS_MAX_WATCHES: "30",
    D_ENGINE_AUTO_COMPACTION_MODE: "revision",
    D_ENGINE_AUTO_COMPACTION_RETENTION: "500",
    D_ENGINE_BACKUP_URL: "s3://bucket/app",
    D_ENGINE_BACKUP_INTERVAL: "5s",
    D_ENGINE_BACKUP_BASE_INTERVAL: "6h",
    D_ENGINE_BACKUP_RETENTION: "48h",
    D_ENGINE_AUDIT_TO: "stdout",
    D_ENGINE_AUDIT_OMIT: "user=kube",
    D_ENGINE_AUDIT_MAX_BUFFER_BYTES: "1048576",
    D_ENGINE_AUDIT_MAX_REJECTIONS_PER_SECOND: "9",
    D_ENGINE_WAIT_FOR_DIR: "15s",
    D_ENGINE_CLOSE_TIMEOUT: "58s",
    D_ENGINE_RECORD_STORE: "sqlite",
    D_ENGINE_UNSAFE_NO_FSYNC: "1",
  };
  const tls = {
    D_ENGINE_PEER_TLS_CERT_FILE: "cert.pem",
    D_ENGINE_PEER_TLS_KEY_FILE: "key.pem",
    D_ENGINE_PEER_TLS_CA_FILE: "ca.pem",
    D_ENGINE_PEER_TLS_CLIENT_CERT_FILE: "client.pem",
    D_ENGINE_PEER_TLS_CLIENT_KEY_FILE: "client-key.pem",
    D_ENGINE_PEER_TLS_CRL_FILE: "crl.pem",
    D_ENGINE_PEER_TLS_CERT_URIS: "spiffe://example.org/*",
  };
  const environments = [
    { D_ENGINE_PEER_JOIN_KEY: KEY, D_ENGINE_BACKUP_ENCRYPTION_KEY: KEY },
    {
      D_ENGINE_PEER_JOIN_KEY_FILE: keyFile,
      D_ENGINE_BACKUP_ENCRYPTION_KEY_FILE: keyFile,
      D_ENGINE_JOIN: "n2:2380,https://n3:2380",
      D_ENGINE_BOOTSTRAP: "",
    },
    { ...tls, D_ENGINE_PEER_TLS_CERT_NAMES: "n1,n2", D_ENGINE_INITIAL_CLUSTER_STATE: "existing" },
    { ...tls, D_ENGINE_PEER_TLS_CERT_HOSTS: "n1,n2" },
    { D_ENGINE_PEER_LISTEN: "http://0.0.0.0:2380", D_ENGINE_PEER_INSECURE: "true" },
  ].map((variables): Record<string, string> => ({ ...common, ...variables }));
  const { D_ENGINE_BOOTSTRAP: _list, D_ENGINE_BOOTSTRAP_TOKEN: _token, D_ENGINE_IF_WIPED: _wiped, ...unlisted } = common;
  const discovery = {
    D_ENGINE_DISCOVERY: "s3://bucket/app",
    D_ENGINE_ABANDON_CLUSTER: "0123456789abcdef",
    D_ENGINE_RESTORE_TO: "2026-03-01T14:02:00Z",
    D_ENGINE_PEER_ZONE: "a",
    D_ENGINE_IF_QUORUM_LOST: "recover",
    D_ENGINE_BACKUP_SYNCHRONOUS_FOR: "30s",
  };
  environments.push({ ...unlisted, ...discovery, D_ENGINE_PEER_JOIN_KEY: KEY });
  for (const env of environments) {
    const served = buildNodeConfig(loadConfig(serve.parseLine([]).line, env).config).engine;
    assert.deepEqual(await complete({ env }), withoutUndefined(served));
    const ofEtcd = /_AUTO_COMPACTION_|_INITIAL_CLUSTER_STATE/;
    const options = byVariable(served);
    for (const variable of Object.keys(env).filter((name) => !ofEtcd.test(name))) {
      if (variable === "D_ENGINE_BOOTSTRAP" && served.join !== undefined) continue;
      const name = variable.replace(/_FILE$/, "");
      assert.notEqual(options.get(name), undefined, variable);
      const without = await complete({ env: { ...env, [variable]: undefined } }).catch(() => ({}));
      assert.notDeepEqual(byVariable(without).get(name), options.get(name), variable);
    }
  }
  const tested = environments.flatMap((env) => Object.keys(env));
  assert.deepEqual(
    MEMBER_SETTINGS.filter(({ name }) => !tested.includes(variableName(name))),
    [],
  );
});

test("an option overrides its variable, and groups of options merge field by field", async () => {
  const env = {
    D_ENGINE_NAME: "from-variable",
    D_ENGINE_HEARTBEAT: "50",
    D_ENGINE_PEER_LISTEN: "https://10.0.0.1:2380",
    D_ENGINE_PEER_PRIORITY: "1",
    D_ENGINE_LIMITS_MAX_WATCHES: "30",
    D_ENGINE_BACKUP_ENCRYPTION_KEY: KEY,
    D_ENGINE_AUTO_COMPACTION_RETENTION: "2h",
  };
  const code = { dataDir: "here", name: "from-code", history: { maxRevisions: 5 } };
  const groups = { peer: { joinKey: KEY, priority: 2 }, limits: { maxKeys: 9 }, backup: { url: "s3://bucket" } };
  assert.deepEqual(await complete({ env, ...code, ...groups, heartbeatMs: undefined }), {
    ...code,
    heartbeatMs: 50,
    history: { maxAgeMs: 7_200_000, maxRevisions: 5 },
    peer: { listen: "10.0.0.1:2380", joinKey: KEY, priority: 2 },
    limits: { maxKeys: 9, maxWatches: 30 },
    backup: { url: "s3://bucket", encryptionKey: KEY },
  });
});

test("etcd's names are the only aliases, and ours override them with a warning", async () => {
  for (const alias of MEMBER_SETTINGS.flatMap(({ aliases = [] }) => aliases))
    assert.ok(
      ETCD_FLAGS.some(({ name }) => name === alias),
      alias,
    );
  const env = { D_ENGINE_QUOTA_BACKEND_BYTES: "5000", D_ENGINE_HEARTBEAT: "50", D_ENGINE_HEARTBEAT_INTERVAL: "60" };
  const warnings: string[] = [];
  const log = ({ level, message }: LogRecord): void => void (level === "warn" && warnings.push(message));
  const served = buildNodeConfig(loadConfig(serve.parseLine([]).line, env).config).engine;
  for (const { limits, heartbeatMs } of [await complete({ env, log }), served])
    assert.deepEqual([limits?.maxDataBytes, heartbeatMs], [5_000, 50]);
  assert.deepEqual(warnings, ["D_ENGINE_HEARTBEAT_INTERVAL is ignored, because D_ENGINE_HEARTBEAT is set too"]);
  assert.equal(loadConfig(serve.parseLine([]).line, env).notices[0]?.text, warnings[0]);
  await assert.rejects(complete({ env: { D_ENGINE_LISTEN_PEER_URLS: "a" } }), /D_ENGINE_LISTEN_PEER_URLS: /);
});

test("a peer address needs no scheme, and then a certificate is enforced", async () => {
  const files = { D_ENGINE_PEER_TLS_CERT_FILE: "c", D_ENGINE_PEER_TLS_KEY_FILE: "k" };
  const { peer, bootstrap } = await complete({
    env: { ...files, D_ENGINE_PEER_LISTEN: "a:1", D_ENGINE_BOOTSTRAP: "a=a:1,b=unix:/b" },
  });
  assert.deepEqual(peer, { listen: "a:1", tls: { cert: "c", key: "k" } });
  assert.deepEqual(bootstrap, { a: "a:1", b: "unix:/b" });
});

test("no variable is dropped because it is alone in its group, is zero, or names a default", async () => {
  const discovery = { D_ENGINE_DISCOVERY: "dns:app", D_ENGINE_PEER_INSECURE: "true" };
  const { peer, closeTimeoutMs, ifWiped } = await complete({
    env: { ...discovery, D_ENGINE_CLOSE_TIMEOUT: "0s", D_ENGINE_IF_WIPED: "fail" },
  });
  assert.deepEqual([peer, closeTimeoutMs, ifWiped], [{ insecure: true }, 0, "fail"]);
  assert.equal(
    (await run(["config", "check"], { environment: { D_ENGINE_CONFIG_FILE: "", D_ENGINE_OUTPUT: "" } })).stdout,
    "ok\n",
  );
});

test("changing the options after the call has no effect", async () => {
  const options = { env: { D_ENGINE_NAME: "n1" }, peer: { listen: "a:1" }, join: ["b:1"] };
  const completed = complete(options);
  options.peer.listen = options.join[0] = options.env.D_ENGINE_NAME = "changed";
  assert.deepEqual(await completed, {
    dataDir: defaultDataDir(),
    name: "n1",
    peer: { listen: "a:1" },
    join: ["b:1"],
  });
});

test("empty variables, those of etcd, of the server, of Kubernetes Services and of Docker links set no option", async () => {
  const links = {
    D_ENGINE_PORT: "tcp://10.0.0.1:2379",
    D_ENGINE_PORT_2379_TCP_ADDR: "10.0.0.1",
    D_ENGINE_SERVICE_HOST: "10.0.0.1",
    D_ENGINE_PEERS_SERVICE_PORT: "2380",
    D_ENGINE_NAME: "/web/d-engine",
    D_ENGINE_ENV_NODE_VERSION: "26",
    "D_ENGINE_ENV_app.region": "eu",
  };
  const env = { ...links, D_ENGINE_JOIN: "", ETCD_NAME: "etcd", D_ENGINE_LOG_LEVEL: "loud", D_ENGINE_FORCE_NEW_CLUSTER: "false" };
  assert.deepEqual(await complete({ env }), { dataDir: defaultDataDir() });
  assert.deepEqual(loadConfig(serve.parseLine([]).line, links).notices, []);

  const records: LogRecord[] = [];
  await complete({
    env: { ...links, D_ENGINE_PEER_JOIN_KEY: KEY, D_ENGINE_LOG_LEVEL: "info" },
    log: (record) => records.push(record),
  });
  assert.deepEqual(
    records.map(({ fields }) => fields),
    [{ used: "D_ENGINE_PEER_JOIN_KEY", ignored: "D_ENGINE_LOG_LEVEL" }],
  );
});

/** @guarantee environment-variables */
test("an unknown variable is rejected with the nearest name, by Engine.open and by the CLI", async () => {
  const others = [...SETTINGS.map(({ name }) => name), "endpoints", "output", "user", "password", "token", "lock-key", "job-id"]
    .filter((name) => !MEMBER_SETTINGS.some((setting) => setting.name === name))
    .map((name) => [variableName(name), "false"]);
  await complete({ env: Object.fromEntries(others) });
  for (const [name, advice] of [
    ["D_ENGINE_DATADIR", "did you mean D_ENGINE_DATA_DIR?"],
    ["D_ENGINE_BOOTSRAP", "did you mean D_ENGINE_BOOTSTRAP?"],
    ["D_ENGINE_JOINKEY", "did you mean D_ENGINE_PEER_JOIN_KEY?"],
    ["D_ENGINE_PEER_JOIN", "did you mean D_ENGINE_JOIN?"],
    ["D_ENGINE_JION", "did you mean D_ENGINE_JOIN?"],
    ["D_ENGINE_DISCOVERY_URL", "did you mean D_ENGINE_DISCOVERY?"],
    ["D_ENGINE_JOIN_KEY", "did you mean D_ENGINE_PEER_JOIN_KEY?"],
    ["D_ENGINE_PEER_TLS_CA", "did you mean D_ENGINE_PEER_TLS_CA_FILE?"],
    ["D_ENGINE_ENDPOINT", "did you mean D_ENGINE_ENDPOINTS?"],
    ["D_ENGINE_PEER_PORT", "did you mean D_ENGINE_PEER_"],
    ["D_ENGINE_SOMETHING_ELSE_ENTIRELY", "did you mean D_ENGINE_"],
    ["d_engine_join", "did you mean D_ENGINE_JOIN?"],
    ["D_ENGINE_LEASE_TTL", "pass the option leaseTtlMs to Engine.open"],
  ] as const) {
    const environment = { [name]: "2380" };
    await assert.rejects(complete({ env: environment }), (error: Error) => error.message.includes(advice), name);
    const { code, stderr } = await run(["config", "check"], { environment });
    assert.ok(code === 2 && stderr.includes(advice), stderr);
  }
});

test("a byte order mark before a name and a carriage return after a value change nothing", async () => {
  const env = { "\uFEFFD_ENGINE_DATA_DIR": "/d", D_ENGINE_NAME: "n1\r", D_ENGINE_JOIN: "\r", D_ENGINE_UNSAFE_NO_FSYNC: "Yes\r" };
  assert.deepEqual(await complete({ env }), { dataDir: "/d", name: "n1", unsafeNoFsync: true });
});

/** @guarantee environment-variables */
test("a path with stray whitespace, quotes or an unexpanded name is rejected", async () => {
  const directory = temporaryDirectory();
  for (const dataDir of [
    `${directory}/a\r`,
    `${directory}/a `,
    ` ${directory}/a`,
    `"${directory}/a"`,
    "~/a",
    "$HOME/a",
    "s3://b/a",
    "file:./a",
  ]) {
    await assert.rejects(Engine.open({ env: { D_ENGINE_DATA_DIR: dataDir } }), { code: "INVALID_ARGUMENT" }, dataDir);
    await assert.rejects(Engine.open({ dataDir, env: false }), { code: "INVALID_ARGUMENT" }, dataDir);
    assert.equal((await run(["config", "check", "--data-dir", dataDir])).code, 2, dataDir);
  }
});

/** @guarantee environment-variables */
test("in production, a new store needs a location, but an existing one stays where it is", async (context) => {
  const cwd = temporaryDirectory();
  writeFileSync(
    path.join(cwd, "app.mjs"),
    `import { Engine } from ${JSON.stringify(new URL("../index.ts", import.meta.url))};
    const open = (NODE_ENV) => Engine.open({ thread: "inline", unsafeNoFsync: true, env: { NODE_ENV } });
    for (const mode of ["production", "development", "production"])
      console.log(await open(mode).then((engine) => engine.close().then(() => "opened"), (error) => error.message));`,
  );
  const app = new CliProcess(context, ["app.mjs"], { command: [process.execPath], cwd });
  await app.exited;
  assert.match(app.stdout, /^dataDir: is required with NODE_ENV=production.*D_ENGINE_DATA_DIR.*\nopened\nopened\n$/);
  const env = { NODE_ENV: "production" };
  const check = (...args: string[]): Promise<number> =>
    run(["config", "check", "--name", "unused", ...args], { environment: env }).then(({ code }) => code);
  assert.deepEqual([await check(), await check("--data-dir", cwd), await check("--if-wiped", "replace")], [2, 0, 0]);
});

/** @guarantee environment-variables */
test("invalid and unsafe variables are rejected by name, before anything is created", async () => {
  const dataDir = path.join(temporaryDirectory(), "data");
  const exposed = { D_ENGINE_PEER_LISTEN: "http://10.0.0.1:2380" };
  for (const [env, message] of [
    [{ D_ENGINE_ELECTION_TIMEOUT: "soon" }, /D_ENGINE_ELECTION_TIMEOUT must be a duration/],
    [{ D_ENGINE_JOIN: "no-port" }, /D_ENGINE_JOIN: "no-port" must have a host and a port/],
    [{ D_ENGINE_BACKUP_INTERVAL: "5s" }, /require D_ENGINE_BACKUP_URL/],
    [
      { D_ENGINE_PEER_JOIN_KEY: KEY, D_ENGINE_PEER_JOIN_KEY_FILE: "key" },
      /D_ENGINE_PEER_JOIN_KEY and D_ENGINE_PEER_JOIN_KEY_FILE are mutually/,
    ],
    [{ D_ENGINE_INITIAL_CLUSTER_STATE: "existing" }, /neither D_ENGINE_JOIN nor D_ENGINE_BOOTSTRAP lists/],
    [
      { D_ENGINE_PEER_LISTEN: "https://127.0.0.1:2380" },
      /requires D_ENGINE_PEER_TLS_CERT_FILE, D_ENGINE_PEER_JOIN_KEY or D_ENGINE_PEER_JOIN_KEY_FILE/,
    ],
    [exposed, /peer.joinKey \(D_ENGINE_PEER_JOIN_KEY\), or peer.insecure: true \(the environment sets D_ENGINE_PEER_LISTEN\)/],
    [{ ...exposed, D_ENGINE_PEER_JOIN_KEY: "hunter2" }, /^(?!.*hunter2).*at least 32 characters/],
    [{ D_ENGINE_PEER_LISTEN: "127.0.0.1:2380", D_ENGINE_BOOTSTRAP: "" }, /describe no cluster/],
    [{ D_ENGINE_PEER_LISTEN: "127.0.0.1:2380", D_ENGINE_BOOTSTRAP: "," }, /D_ENGINE_BOOTSTRAP lists no members/],
    [{ D_ENGINE_PEER_LISTEN: "127.0.0.1:2380", D_ENGINE_BOOTSTRAP: "true", D_ENGINE_JOIN: "a:1" }, /cannot be combined/],
    [{ D_ENGINE_BACKUP_URL: KEY }, /^(?!.*0123).*must be s3:/],
    [{ D_ENGINE_ROLE: "learner" }, /describe no cluster/],
    [{ D_ENGINE_PEER_JOIN_KEY_FILE: KEY }, /^env: failed to read D_ENGINE_PEER_JOIN_KEY_FILE: ENOENT$/],
    [{ D_ENGINE_DISCOVERY_SRV: "example.org" }, /D_ENGINE_DISCOVERY_SRV applies only to `d-engine serve`/],
    [{ D_ENGINE_DATA_DIR: `${dataDir}-other` }, /but D_ENGINE_DATA_DIR is .*pass env: false/],
  ] as const)
    await assert.rejects(Engine.open({ dataDir, env }), { code: "INVALID_ARGUMENT", message });
  assert.equal(existsSync(dataDir), false);
});

test("the CLI takes no secret as a flag, and does not print one", async () => {
  assert.match((await run(["config", "check", "--peer-join-key", KEY])).stderr, /unknown/);
  const environment = { D_ENGINE_PEER_LISTEN: "https://127.0.0.1:2380", D_ENGINE_PEER_JOIN_KEY: KEY };
  const { stdout, stderr } = await run(["config", "print", "--bootstrap=true"], { environment });
  assert.match(stdout, /^peer-listen: /m, stderr);
  assert.ok(!stdout.includes(KEY));
});

test("the same program runs alone without variables, and as a cluster with them", async (context) => {
  const cwd = temporaryDirectory();
  writeFileSync(
    path.join(cwd, "app.mjs"),
    `import { Engine } from ${JSON.stringify(new URL("../index.ts", import.meta.url))};
    const quick = { thread: "inline", unsafeNoFsync: true, timeoutMs: Infinity };
    const engines = [await Engine.open(quick), await Engine.open({ ...quick, dataDir: "memory:" })];
    engines.push(await Engine.open({ ...quick, dataDir: String(process.pid), env: false }));
    await Promise.all(engines.map((engine) => engine.put("a", "1")));
    console.log("members:", (await Promise.all(engines.map(async (engine) => (await engine.listMembers()).members.length))).join());`,
  );
  const addresses = Object.entries(await freeAddresses(["n1", "n2"]));
  const start = (environment: Record<string, string>): CliProcess =>
    new CliProcess(context, ["app.mjs"], { command: [process.execPath], cwd, environment });
  const replicas = addresses.map(([name, address]) =>
    start({
      D_ENGINE_NAME: name,
      D_ENGINE_DATA_DIR: name,
      D_ENGINE_PEER_LISTEN: `https://${address}`,
      D_ENGINE_BOOTSTRAP: addresses.map((member) => member.join("=https://")).join(),
      D_ENGINE_PEER_JOIN_KEY: KEY,
    }),
  );
  await Promise.all([start({}).waitForOutput(/members: 1,1,1/), ...replicas.map((app) => app.waitForOutput(/members: 2,1,1/))]);
  for (const dataDir of [".d-engine-data", "n1", "n2"]) assert.ok(existsSync(path.join(cwd, dataDir, "identity")), dataDir);
});
