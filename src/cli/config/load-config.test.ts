/** Tests settings: their sources, precedence, validation and effects. */
import { resolveOptions } from "../../options/resolve-options.ts";
import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import path from "node:path";
import { test } from "node:test";
import { pathToFileURL } from "node:url";
import { serve } from "../commands/serve.ts";
import { variableName } from "../../options/setting.ts";
import { parseDurationMs } from "../../options/setting-values.ts";
import { EXIT, toExitError } from "../exit.ts";
import { ETCD_FLAGS, type EtcdFlag } from "../test/etcd-flags.ts";
import { run } from "../test/run-cli.ts";
import { loadConfig } from "./load-config.ts";
import { buildNodeConfig, type NodeConfig } from "./node-config.ts";
import { environmentNames, findSetting, SETTINGS } from "../../options/server-settings.ts";
import { temporaryDirectory } from "../../../test/support/temporary-directory.ts";

const directory = temporaryDirectory();

let fileCount = 0;
function writeConfigFile(extension: string, text: string): string {
  const name = path.join(directory, `c${(fileCount += 1)}.${extension}`);
  writeFileSync(name, text);
  return name;
}

type Environment = Readonly<Record<string, string>>;
const load = (args: readonly string[], environment: Environment = {}): ReturnType<typeof loadConfig> =>
  loadConfig(serve.parseLine(args).line, environment);
/** Drops undefined options, which are equivalent to absent ones. */
const omitUndefined = (options: unknown): unknown =>
  typeof options !== "object" || options === null || Array.isArray(options)
    ? options
    : Object.fromEntries(Object.entries(options).filter(([, value]) => value !== undefined));

const node = (args: readonly string[], environment: Environment = {}): NodeConfig =>
  buildNodeConfig(load(args, environment).config);

const isInLatestEtcd = (name: string): boolean => ETCD_FLAGS.some((flag) => flag.name === name && flag.versions.endsWith("3.7"));

const assertRejected = (args: readonly string[], message: RegExp, environment: Environment = {}): void =>
  assert.throws(
    () => node(args, environment),
    (error: unknown) => {
      const exit = toExitError(error, false);
      assert.equal(exit.code, EXIT.usage, String(error));
      assert.match(exit.message, message);
      return true;
    },
  );

test("precedence increases from default to file, ETCD_ variables, D_ENGINE_ variables and flags", () => {
  const yaml = writeConfigFile("yml", "name: from-file\ndata-dir: from-file\nmax-txn-ops: 200\nclient-cert-auth: true\n");
  const name = (args: readonly string[], environment?: Environment): unknown => load(args, environment).config.get("name");
  const fileArgs = ["--config-file", yaml];
  const etcd = { ETCD_NAME: "from-etcd" };
  assert.deepEqual(name([]), { value: "default", source: "default" });
  assert.deepEqual(name(fileArgs), { value: "from-file", source: path.basename(yaml) });
  assert.deepEqual(name(fileArgs, etcd), { value: "from-etcd", source: "ETCD_NAME" });
  assert.deepEqual(name(fileArgs, { ...etcd, D_ENGINE_NAME: "ours" }), { value: "ours", source: "D_ENGINE_NAME" });
  assert.deepEqual(name([...fileArgs, "--name", "flag"], { ...etcd, D_ENGINE_NAME: "ours" }), { value: "flag", source: "flag" });
  const { config } = load([...fileArgs, "--client-cert-auth=false"], { ETCD_DATA_DIR: "" });
  assert.equal(config.get("client-cert-auth")?.value, false, "a flag set to false also takes precedence");
  assert.equal(config.get("data-dir")?.value, "from-file", "an empty variable has no effect");
  assert.equal(config.get("limits-max-txn-ops")?.value, 200);
  assert.equal(load([], { ETCD_CONFIG_FILE: yaml }).config.get("name")?.value, "from-file");
});

test("a file:// URL names the same directory for the server as for its engine", () => {
  const settings = node([], { D_ENGINE_DATA_DIR: pathToFileURL(directory).href });
  assert.deepEqual([settings.directory, settings.engine.dataDir], [directory, directory]);
});

test("repeated --bootstrap and --join flags add up", () => {
  const own = ["--name=b", "--peer-listen=b:1"];
  assert.deepEqual(node([...own, "--bootstrap=a=a:1", "--bootstrap=b=b:1"]).engine.bootstrap, { a: "a:1", b: "b:1" });
  assert.deepEqual(node([...own, "--join=a:1", "--join=c:1"]).engine.join, ["a:1", "c:1"]);
  assert.deepEqual(node([...own, "--join=d:1"]).engine.join, ["d:1"]);
});

test("flags that would start an empty store by mistake are rejected", () => {
  assertRejected(["--config=d-engine.yaml"], /use --config-file/);
  assertRejected(["--data-dir", ""], /--data-dir is empty/);
});

test("auto-compaction-mode needs no retention, as in etcd", () => {
  assert.equal(node(["--auto-compaction-mode", "revision"]).engine.history, undefined);
});

test("an unknown key in a file is rejected, but an unknown ETCD_ variable only warns, as in etcd", () => {
  assertRejected(["--config-file", writeConfigFile("yml", "nmae: n1\n")], /unknown setting nmae; did you mean name\?/);
  assertRejected(
    ["--config-file", writeConfigFile("toml", 'dta-dir = "x"\n')],
    /unknown setting dta-dir; did you mean data-dir\?/,
  );
  assertRejected(
    ["--config-file", writeConfigFile("yml", "client-transport-security:\n  cert-fil: x\n")],
    /unknown setting cert-fil; did you mean cert-file\?/,
  );
  const others = {
    D_ENGINE_ENDPOINTS: "y",
    D_ENGINE_LOCK_KEY: "k",
    ETCDCTL_API: "3",
    ETCD_WATCH_KEY: "k",
    ETCD_UNSUPPORTED_ARCH: "arm",
  };
  assert.deepEqual(load([], { ...others, ETCD_NMAE: "n" }).notices, [
    { level: "warn", text: "unrecognized environment variable ETCD_NMAE; did you mean ETCD_NAME?" },
  ]);
});

test("a missing or invalid file is rejected with its name in the error", () => {
  assertRejected(["--config-file", path.join(directory, "absent.yml")], /failed to read .*absent\.yml: ENOENT/);
  assertRejected(["--config-file", writeConfigFile("yml", "a: b: c\n")], /c\d+\.yml/);
  assertRejected(["--config-file", writeConfigFile("yml", "- a\n- b\n")], /expected a mapping of settings/);
  assertRejected(["--config-file", writeConfigFile("toml", "name = \n")], /c\d+\.toml/);
  assertRejected(["--config-file", writeConfigFile("yml", "name: {a: 1}\n")], /name: invalid value/);
  assertRejected(
    ["--config-file", writeConfigFile("yml", "client-cert-auth: maybe\n")],
    /client-cert-auth must be true or false, not "maybe"/,
  );
  assertRejected(["--config-file", writeConfigFile("yml", `# ${"x".repeat(1 << 20)}\n`)], /exceeds 1 MiB/);
  assert.equal(
    load(["--config-file", writeConfigFile("yml", "")]).config.get("name")?.value,
    "default",
    "an empty file has no effect",
  );
});

test("TOML and YAML files are equivalent", () => {
  const toml = writeConfigFile(
    "toml",
    'name = "n1"\nheartbeat-interval = "200ms"\nelection-timeout = 2000\n' +
      'listen-client-urls = ["http://127.0.0.1:1", "http://127.0.0.1:2"]\n',
  );
  const yaml = writeConfigFile(
    "yaml",
    "name: n1\nheartbeat-interval: 200ms\nelection-timeout: 2000\nlisten-client-urls: http://127.0.0.1:1, http://127.0.0.1:2\n",
  );
  const [first, second] = [toml, yaml].map((configFile) => node(["--config-file", configFile]));
  assert.deepEqual(first, second);
  assert.deepEqual(first?.serve.listen, ["http://127.0.0.1:1", "http://127.0.0.1:2"]);
  assert.deepEqual([first.engine.heartbeatMs, first.engine.electionTimeoutMs], [200, 2000]);
});

test("durations use Go syntax", () => {
  assert.deepEqual(
    ["300ms", "5s", "1h30m", "1.5h", "0s", "250us", "250µs", "500000ns", "1s500ms"].map((text) => parseDurationMs(text, "x")),
    [300, 5_000, 5_400_000, 5_400_000, 0, 1, 1, 1, 1_500],
  );
  assert.deepEqual(
    ["0", "+0", "-0", "-0s", "+5s", ".5s", "5.s", "2000\u03BCs", "1ns", "1.1s", "2600us"].map((text) =>
      parseDurationMs(text, "x"),
    ),
    [0, 0, 0, 0, 5_000, 500, 5_000, 2, 1, 1_100, 3],
  );
  for (const text of ["", "5", "5x", "-5s", "5 5s", "1M", "s", ".s", "+", "++5s", "1s+1s", "99999999999999999999h"])
    assert.throws(() => parseDurationMs(text, "x"), /x must be a duration such as/, text);
});

test("a duration of 0 disables keepalive pings and compaction, however it is written", () => {
  assert.equal(node(["--grpc-keepalive-timeout=0s"]).serve.keepAliveMs, 0);
  for (const zero of ["0", "00", "0h0m0s", "0.0s"])
    assert.equal(node([`--auto-compaction-retention=${zero}`]).engine.history, "forever", zero);
});

test("a number of nanoseconds in a file is rounded to a positive number of milliseconds", () => {
  const file = writeConfigFile("yml", "warning-unary-request-duration: 1000\ngrpc-keepalive-interval: 2600000\n");
  const { engine, serve: options } = node(["--config-file", file]);
  assert.deepEqual([engine.slowRequestMs, options.keepAliveMs], [1, 3]);
});

/** The settings and values in etcd's sample configuration file (etcd.conf.yml.sample from 3.7). */
const ETCD_SAMPLE_CONFIG = `
name: 'default'
data-dir:
wal-dir:
snapshot-count: 10000
heartbeat-interval: 100
election-timeout: 1000
quota-backend-bytes: 0
listen-peer-urls: http://localhost:2380
listen-client-urls: http://localhost:2379
max-snapshots: 5
max-wals: 5
cors:
initial-advertise-peer-urls: http://localhost:2380
advertise-client-urls: http://localhost:2379
discovery:
discovery-fallback: 'proxy'
discovery-proxy:
discovery-srv:
initial-cluster:
initial-cluster-token: 'etcd-cluster'
initial-cluster-state: 'new'
strict-reconfig-check: false
enable-pprof: true
proxy: 'off'
proxy-failure-wait: 5000
proxy-refresh-interval: 30000
proxy-dial-timeout: 1000
proxy-write-timeout: 5000
proxy-read-timeout: 0
client-transport-security: { cert-file:, key-file:, client-cert-auth: false, trusted-ca-file:, auto-tls: false }
peer-transport-security:
  { cert-file:, key-file:, client-cert-auth: false, trusted-ca-file:, auto-tls: false, allowed-cn:, allowed-hostname: }
self-signed-cert-validity: 1
log-level: debug
logger: zap
log-outputs: [stderr]
force-new-cluster: false
auto-compaction-mode: periodic
auto-compaction-retention: "1"
cipher-suites: [TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256, TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384]
tls-min-version: 'TLS1.2'
tls-max-version: 'TLS1.3'
`;

test("a server starts with etcd's sample configuration file", () => {
  const settings = node(["--config-file", writeConfigFile("yml", ETCD_SAMPLE_CONFIG)]);
  assert.equal(settings.engine.name, "default");
  assert.equal(settings.engine.dataDir, "data");
  assert.deepEqual(omitUndefined(settings.engine.peer), {
    listen: "localhost:2380",
    advertise: "localhost:2380",
  });
  assert.deepEqual(settings.engine.history, { maxAgeMs: 3_600_000 });
  assert.deepEqual(settings.serve.listen, ["http://localhost:2379"]);
  assert.equal(settings.serve.tls, undefined);
  assert.equal(settings.logLevel, "debug");
});

test("a unitless duration means nanoseconds in a file, as in etcd, and is rejected on the command line", () => {
  const progressMs = (text: string): unknown =>
    node(["--config-file", writeConfigFile("yml", `watch-progress-notify-interval: ${text}\n`)]).serve.watchProgressNotifyMs;
  assert.deepEqual(["5000000000", "5s", "5000ms", "0"].map(progressMs), [5_000, 5_000, 5_000, undefined]);
  assertRejected(
    ["--watch-progress-notify-interval", "5000"],
    /--watch-progress-notify-interval must be a duration such as 300ms/,
  );
  assertRejected([], /ETCD_WATCH_PROGRESS_NOTIFY_INTERVAL must be a duration/, { ETCD_WATCH_PROGRESS_NOTIFY_INTERVAL: "5000" });
  // etcd's heartbeat interval and election timeout are in milliseconds in every source.
  assert.equal(node(["--config-file", writeConfigFile("yml", "election-timeout: 2000\n")]).engine.electionTimeoutMs, 2_000);
});

test("differently named members started in one directory get different data directories", () => {
  assert.deepEqual(
    [[], ["--name", "infra1"], ["--name", "a/b"], ["--name", "n1", "--data-dir", "d"]].map((args) => node(args).engine.dataDir),
    ["data", "data-infra1", "data-a_b", "d"],
  );
});

test("allowed certificate names can be set as in etcd's configuration files", () => {
  const tls = "cert-file: c\n  key-file: k\n  trusted-ca-file: t\n  allowed-";
  const text = `listen-client-urls: https://a:1\nlisten-peer-urls: https://a:2\nclient-transport-security:\n  ${tls}cn: [a, b]`;
  const { serve: options, engine } = node([
    "--config-file",
    writeConfigFile("yml", `${text}\npeer-transport-security:\n  ${tls}hostname: [c]\n`),
  ]);
  assert.deepEqual([options.tls?.certNames, engine.peer?.tls?.certHosts], [["a", "b"], ["c"]]);
});

test("Unix sockets use etcd's URL syntax, and only unixs requires certificates", () => {
  const urls = "unix:///run/d.sock,unix://d.sock:1,http://127.0.0.1:1";
  assert.deepEqual(node(["--listen-client-urls", urls]).serve.listen, urls.split(","));
  assertRejected(["--listen-client-urls", "unixs:///run/d.sock"], /unixs:\/\/\/run\/d.sock requires cert-file and key-file/);
  assertRejected(["--listen-client-urls", "unix://"], /listen-client-urls: "unix:\/\/" has no socket path/);
  assert.deepEqual(node(["--advertise-client-urls", "unix:///run/d.sock"]).serve.advertise, ["unix:///run/d.sock"]);
});

test("an unsupported etcd setting is rejected rather than ignored", () => {
  for (const [line, message] of [
    ["discovery: https://discovery.etcd.io/x", /discovery: .* is not supported: d-engine does not use a discovery service/],
    ["wal-dir: /fast", /wal-dir: "\/fast" is not supported/],
  ] as const)
    assertRejected(["--config-file", writeConfigFile("yml", `${line}\n`)], message);
});

const HTTP_DEFAULTS = { allowedHosts: [], allowedOrigins: [], gateway: true, dashboard: "auto", dashboardReadOnly: false };
const httpOf = ({ serve: { http } }: NodeConfig): unknown => http;

/**
 * For each setting, a sample value and where to observe its effect. Settings without an effect have
 * a reason instead.
 */
const EFFECTS: Readonly<
  Record<string, readonly [args: readonly string[], (settings: NodeConfig) => unknown, expected: unknown]>
> = {
  name: [["--name", "n1"], ({ engine }) => engine.name, "n1"],
  "data-dir": [["--data-dir", "/d"], ({ engine }) => engine.dataDir, "/d"],
  "listen-client-urls": [
    ["--listen-client-urls", "http://127.0.0.1:1"],
    ({ serve: { listen } }) => listen,
    ["http://127.0.0.1:1"],
  ],
  "listen-client-http-urls": [
    ["--listen-client-http-urls", "http://127.0.0.1:3"],
    ({ serve: { listen } }) => listen,
    ["http://127.0.0.1:2379", "http://127.0.0.1:3"],
  ],
  "advertise-client-urls": [["--advertise-client-urls", "http://a:1"], ({ serve: { advertise } }) => advertise, ["http://a:1"]],
  "peer-listen": [["--peer-listen", "http://127.0.0.1:2"], ({ engine }) => engine.peer?.listen, "127.0.0.1:2"],
  "peer-advertise": [
    ["--peer-listen", "http://127.0.0.1:2", "--peer-advertise", "http://a:3"],
    ({ engine }) => engine.peer?.advertise,
    "a:3",
  ],
  bootstrap: [
    ["--name", "n1", "--peer-listen", "http://127.0.0.1:2", "--bootstrap", "n1=http://127.0.0.1:2,n2=http://b:2"],
    ({ engine }) => engine.bootstrap,
    { n1: "127.0.0.1:2", n2: "b:2" },
  ],
  "bootstrap-token": [["--bootstrap-token", "t"], ({ engine }) => engine.bootstrapToken, "t"],
  "initial-cluster-state": [["--initial-cluster-state", "existing"], ({ isExistingCluster }) => isExistingCluster, true],
  join: [
    ["--name", "n1", "--peer-listen", "http://127.0.0.1:2", "--join", "http://a:3,http://b:4"],
    ({ engine }) => engine.join,
    ["a:3", "b:4"],
  ],
  discovery: [
    ["--discovery", "dns:app", "--peer-join-key-file", writeConfigFile("key", "k".repeat(32))],
    ({ engine: { discovery, name, peer }, leavesOnStop }) => [
      discovery,
      name ?? "",
      peer?.listen,
      peer?.replaceAfterMs ?? 0,
      leavesOnStop,
    ],
    ["dns:app", "", "0.0.0.0:2380", 0, undefined],
  ],
  "if-quorum-lost": [["--if-quorum-lost", "recover"], ({ engine }) => engine.ifQuorumLost, "recover"],
  "abandon-cluster": [["--abandon-cluster", "0123456789abcdef"], ({ engine }) => engine.abandonCluster, "0123456789abcdef"],
  "restore-to": [["--restore-to", "2026-03-01T14:02:00Z"], ({ engine }) => engine.restoreTo, "2026-03-01T14:02:00Z"],
  "peer-zone": [["--peer-listen", "http://127.0.0.1:2", "--peer-zone", "a"], ({ engine }) => engine.peer?.zone, "a"],
  "peer-insecure": [["--peer-insecure", "--peer-listen", "10.0.0.1:2"], ({ notices }) => notices, []],
  "limits-max-keys": [["--limits-max-keys", "5"], ({ engine }) => engine.limits?.maxKeys, 5],
  "limits-max-pending-calls": [["--limits-max-pending-calls", "5"], ({ engine }) => engine.limits?.maxPendingCalls, 5],
  "history-max-age": [["--history-max-age", "5s"], ({ engine }) => engine.history, { maxAgeMs: 5_000 }],
  "history-min-revisions": [
    ["--history-min-revisions", "5"],
    ({ engine }) => engine.history,
    { maxAgeMs: 3_600_000, minRevisions: 5 },
  ],
  "history-max-revisions": [
    ["--history-max-revisions", "5"],
    ({ engine }) => engine.history,
    { maxAgeMs: 3_600_000, maxRevisions: 5 },
  ],
  "history-max-bytes": [["--history-max-bytes", "5"], ({ engine }) => engine.history, { maxAgeMs: 3_600_000, maxBytes: 5 }],
  role: [["--role", "learner"], ({ engine }) => engine.role, "learner"],
  "if-wiped": [["--if-wiped", "replace"], ({ engine }) => engine.ifWiped, "replace"],
  "peer-replace-after": [
    ["--peer-listen", "http://127.0.0.1:2", "--peer-replace-after", "5m"],
    ({ engine }) => engine.peer?.replaceAfterMs,
    300_000,
  ],
  "peer-remove-after": [
    ["--peer-listen", "http://127.0.0.1:2", "--peer-remove-after", "0s"],
    ({ engine }) => engine.peer?.removeAfterMs,
    Number.POSITIVE_INFINITY,
  ],
  "slow-request": [["--slow-request", "2s"], ({ engine }) => engine.slowRequestMs, 2_000],
  "finish-upgrade-after": [["--finish-upgrade-after", "1h"], ({ engine }) => engine.finishUpgradeAfterMs, 3_600_000],
  "peer-priority": [["--peer-listen", "http://127.0.0.1:2", "--peer-priority", "7"], ({ engine }) => engine.peer?.priority, 7],
  "close-timeout": [["--close-timeout", "58s"], ({ engine }) => engine.closeTimeoutMs, 58_000],
  "leave-on-stop": [["--leave-on-stop"], ({ leavesOnStop }) => leavesOnStop, true],
  "force-new-cluster": [["--force-new-cluster"], ({ forcesNewCluster }) => forcesNewCluster, true],
  heartbeat: [["--heartbeat", "50"], ({ engine }) => engine.heartbeatMs, 50],
  "election-timeout": [["--election-timeout", "2s"], ({ engine }) => engine.electionTimeoutMs, 2_000],
  "limits-max-data-bytes": [["--limits-max-data-bytes", "5000000"], ({ engine }) => engine.limits?.maxDataBytes, 5_000_000],
  "max-concurrent-streams": [
    ["--max-concurrent-streams", "77"],
    ({ serve: { maxConcurrentStreams } }) => maxConcurrentStreams,
    77,
  ],
  "limits-max-request-bytes": [
    ["--limits-max-request-bytes", "3000000"],
    ({ engine, serve: { maxRequestBytes } }) => [engine.limits?.maxRequestBytes, maxRequestBytes],
    [3_000_000, 3_524_288],
  ],
  "limits-max-watches": [["--limits-max-watches", "50000"], ({ engine }) => engine.limits?.maxWatches, 50_000],
  "limits-max-txn-ops": [["--limits-max-txn-ops", "7"], ({ engine }) => engine.limits?.maxTxnOps, 7],
  "auto-compaction-mode": [
    ["--auto-compaction-mode", "revision", "--auto-compaction-retention", "500"],
    ({ engine }) => engine.history,
    { maxAgeMs: Number.POSITIVE_INFINITY, minRevisions: 500, maxRevisions: 500 },
  ],
  "auto-compaction-retention": [["--auto-compaction-retention", "30m"], ({ engine }) => engine.history, { maxAgeMs: 1_800_000 }],
  insecure: [["--insecure", "--listen-client-urls", "http://0.0.0.0:1"], ({ notices }) => notices, []],
  "grpc-keepalive-interval": [["--grpc-keepalive-interval", "2h"], ({ serve: { keepAliveMs } }) => keepAliveMs, 7_200_000],
  "grpc-keepalive-timeout": [
    ["--grpc-keepalive-timeout", "5s"],
    ({ serve: { keepAliveTimeoutMs } }) => keepAliveTimeoutMs,
    5_000,
  ],
  "listen-metrics-urls": [["--listen-metrics-urls", "http://127.0.0.1:9"], ({ metrics }) => metrics, ["http://127.0.0.1:9"]],
  "watch-progress-notify-interval": [
    ["--watch-progress-notify-interval", "5s"],
    ({ serve: { watchProgressNotifyMs } }) => watchProgressNotifyMs,
    5_000,
  ],
  "server-threads": [["--server-threads", "3"], ({ serve: { serverThreads } }) => serverThreads, 3],
  "allowed-hosts": [["--allowed-hosts", "a,b"], httpOf, { ...HTTP_DEFAULTS, allowedHosts: ["a", "b"] }],
  "enable-grpc-gateway": [["--enable-grpc-gateway=false"], httpOf, { ...HTTP_DEFAULTS, gateway: false }],
  dashboard: [["--dashboard", "off"], httpOf, { ...HTTP_DEFAULTS, dashboard: "off" }],
  "dashboard-read-only": [["--dashboard-read-only"], httpOf, { ...HTTP_DEFAULTS, dashboardReadOnly: true }],
  "allowed-origins": [["--allowed-origins", "https://a"], httpOf, { ...HTTP_DEFAULTS, allowedOrigins: ["https://a"] }],
  "metrics-access": [["--metrics-access", "root"], httpOf, { ...HTTP_DEFAULTS, metrics: "root" }],
  "backup-url": [["--backup-url", "s3://b"], ({ engine }) => engine.backup?.url, "s3://b"],
  "backup-encryption-key-file": [
    ["--backup-url", "s3://b", "--backup-encryption-key-file", writeConfigFile("backup-key", "secret")],
    ({ engine }) => engine.backup?.encryptionKey,
    "secret",
  ],
  "backup-interval": [["--backup-url", "s3://b", "--backup-interval", "5s"], ({ engine }) => engine.backup?.intervalMs, 5_000],
  "backup-base-interval": [
    ["--backup-url", "s3://b", "--backup-base-interval", "1h"],
    ({ engine }) => engine.backup?.baseIntervalMs,
    3_600_000,
  ],
  "backup-retention": [
    ["--backup-url", "s3://b", "--backup-retention", "1h"],
    ({ engine }) => engine.backup?.retentionMs,
    3_600_000,
  ],
  "backup-synchronous-for": [
    ["--backup-url", "s3://b", "--backup-synchronous-for", "5m"],
    ({ engine }) => engine.backup?.synchronousForMs,
    300_000,
  ],
  "audit-to": [["--audit-to", "stdout"], ({ engine }) => engine.audit?.to, "stdout"],
  "audit-omit": [
    ["--audit-to", "stdout", "--audit-omit", "user=a+b&user=c&prefix=/d%2C,outcome=ok&operation=Put"],
    ({ engine }) => engine.audit?.omit,
    [
      { users: ["a+b", "c"], prefixes: ["/d,"] },
      { outcomes: ["ok"], operations: ["Put"] },
    ],
  ],
  "audit-max-buffer-bytes": [
    ["--audit-to", "a", "--audit-max-buffer-bytes", "70000"],
    ({ engine }) => engine.audit?.maxBufferBytes,
    70_000,
  ],
  "audit-max-rejections-per-second": [
    ["--audit-to", "a", "--audit-max-rejections-per-second", "5"],
    ({ engine }) => engine.audit?.maxRejectionsPerSecond,
    5,
  ],
  "log-level": [["--log-level", "warn"], ({ logLevel }) => logLevel, "warn"],
  debug: [["--debug"], ({ logLevel }) => logLevel, "debug"],
  "log-format": [["--log-format", "json"], ({ logFormat }) => logFormat, "json"],
  "log-outputs": [["--log-outputs", "stdout,/d/log"], ({ logOutputs }) => logOutputs, ["stdout", "/d/log"]],
  "record-store": [["--record-store", "sqlite"], ({ engine }) => engine.recordStore, "sqlite"],
  "unsafe-no-fsync": [["--unsafe-no-fsync"], ({ engine }) => engine.unsafeNoFsync, true],
  ...Object.fromEntries(
    [
      ...["cert-file", "key-file", "trusted-ca-file", "client-cert-auth", "cipher-suites", "tls-min-version", "tls-max-version"],
      ...["client-cert-allowed-hostname", "client-crl-file"],
    ].map((name) => [
      name,
      [
        [
          ...["--listen-client-urls", "https://0.0.0.0:1", "--cert-file", "c", "--key-file", "k"],
          ...["--trusted-ca-file", "t", "--client-cert-auth", "--tls-min-version", "TLS1.2", "--tls-max-version", "TLS1.3"],
          ...["--cipher-suites", "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,TLS_AES_128_GCM_SHA256"],
          ...["--client-cert-allowed-hostname", "a,b", "--client-crl-file", "r"],
        ],
        ({ serve: { tls } }: NodeConfig) => tls,
        {
          ...{
            cert: "c",
            key: "k",
            ca: "t",
            crl: "r",
            certHosts: ["a", "b"],
            requireClientCert: true,
            minVersion: "TLSv1.2",
            maxVersion: "TLSv1.3",
          },
          ciphers: "TLS_AES_128_GCM_SHA256:TLS_AES_256_GCM_SHA384:TLS_CHACHA20_POLY1305_SHA256:ECDHE-RSA-AES128-GCM-SHA256",
        },
      ],
    ]),
  ),
  ...Object.fromEntries(
    ["auto-tls", "peer-auto-tls", "self-signed-cert-validity"].map((name) => [
      name,
      [
        [
          ...["--auto-tls", "--peer-auto-tls", "--self-signed-cert-validity", "2"],
          ...["--listen-client-urls", "https://10.0.0.1:1", "--peer-listen", "https://10.0.0.1:2"],
        ],
        ({ selfSignedCertificates }: NodeConfig) => selfSignedCertificates,
        ["client", "peer"].map((use) => ({ use, hosts: ["10.0.0.1"], validityMs: 2 * 365 * 86_400_000 })),
      ],
    ]),
  ),
  "client-cert-user": [
    [
      ...["--listen-client-urls", "https://a:1", "--cert-file", "c", "--key-file", "k", "--trusted-ca-file", "t"],
      ...["--client-cert-user", "uri"],
    ],
    ({ serve: { auth } }) => auth?.certificateUser,
    "uri",
  ],
  "auth-token": [
    ["--auth-token", "jwt,pub-key=p,priv-key=k,sign-method=PS256,ttl=1m"],
    ({ serve: { auth } }) => [auth?.signedTokens, auth?.tokenTtlMs],
    [{ algorithm: "PS256", privateKey: "k", publicKey: "p" }, 60_000],
  ],
  "auth-token-ttl": [["--auth-token-ttl", "4"], ({ serve: { auth } }) => auth?.tokenTtlMs, 4_000],
  "auth-token-ends-streams": [["--auth-token-ends-streams"], ({ serve: { auth } }) => auth?.endStreamsWithToken, true],
  "bcrypt-cost": [["--bcrypt-cost", "12"], ({ serve: { auth } }) => auth?.bcryptCost, 12],
  ...Object.fromEntries(
    [
      ...["oidc-issuer", "oidc-audience", "oidc-user-claim", "oidc-roles-claim", "oidc-allow-root", "oidc-ca-file"],
      ...["oidc-issuer-aliases", "oidc-jwks-url", "oidc-jwks-file", "oidc-bearer-token-file", "oidc-allow-http"],
    ].map((name) => [
      name,
      [
        [
          ...["--oidc-issuer", "https://i", "--oidc-audience", "a,b", "--oidc-user-claim", "u", "--oidc-roles-claim", "r"],
          ...["--oidc-allow-root", "--oidc-ca-file", "c", "--oidc-issuer-aliases", "j", "--oidc-allow-http"],
          ...["--oidc-jwks-url", "https://k", "--oidc-jwks-file", "f", "--oidc-bearer-token-file", "t"],
        ],
        ({ serve: { auth } }: NodeConfig) => auth?.oidc,
        {
          ...{ issuer: "https://i", audience: ["a", "b"], userClaim: "u", rolesClaim: "r", allowRoot: true, ca: "c" },
          ...{ issuerAliases: ["j"], jwksUrl: "https://k", jwksFile: "f", bearerTokenFile: "t", allowHttp: true },
        },
      ],
    ]),
  ),
  "client-cert-allowed-cn": [
    [
      ...["--listen-client-urls", "https://a:1", "--cert-file", "c", "--key-file", "k", "--trusted-ca-file", "t"],
      ...["--client-cert-allowed-cn", "a,b"],
    ],
    ({ serve: { tls } }) => tls?.certNames,
    ["a", "b"],
  ],
  "client-cert-allowed-uri": [
    [
      ...["--listen-client-urls", "https://a:1", "--cert-file", "c", "--key-file", "k", "--trusted-ca-file", "t"],
      ...["--client-cert-allowed-uri", "spiffe://a/b,spiffe://c/*"],
    ],
    ({ serve: { tls } }) => tls?.certUris,
    ["spiffe://a/b", "spiffe://c/*"],
  ],
  "peer-tls-cert-uris": [
    [
      "--peer-listen",
      "https://a:2",
      "--peer-tls-cert-file",
      "c",
      "--peer-tls-key-file",
      "k",
      "--peer-tls-cert-uris",
      "spiffe://a/b",
    ],
    ({ engine }) => engine.peer?.tls?.certUris,
    ["spiffe://a/b"],
  ],
  "peer-tls-cert-hosts": [
    [
      ...["--peer-listen", "https://10.0.0.1:2", "--peer-tls-cert-file", "c", "--peer-tls-key-file", "k"],
      ...["--peer-tls-cert-hosts", "a,b"],
    ],
    ({ engine }) => engine.peer?.tls?.certHosts,
    ["a", "b"],
  ],
  "peer-join-key-file": [
    ["--peer-listen", "https://10.0.0.1:2", "--peer-join-key-file", writeConfigFile("key", "first\r\n\nsecond\n")],
    ({ engine }) => engine.peer?.joinKey,
    ["first", "second"],
  ],
  "wait-for-dir": [["--wait-for-dir", "5s"], ({ engine: { waitForDirMs } }) => waitForDirMs, 5_000],
  ...Object.fromEntries(
    [
      ...["peer-tls-cert-file", "peer-tls-key-file", "peer-tls-ca-file", "peer-tls-cert-names", "peer-tls-crl-file"],
      ...["peer-tls-client-cert-file", "peer-tls-client-key-file"],
    ].map((name) => [
      name,
      [
        [
          ...[
            "--peer-listen",
            "https://10.0.0.1:2",
            "--peer-tls-cert-file",
            "c",
            "--peer-tls-key-file",
            "k",
            "--peer-tls-ca-file",
            "t",
          ],
          ...[
            "--peer-tls-cert-names",
            "a,b",
            "--peer-tls-crl-file",
            "r",
            "--peer-tls-client-cert-file",
            "cc",
            "--peer-tls-client-key-file",
            "ck",
          ],
        ],
        ({ engine }: NodeConfig) => engine.peer?.tls,
        { cert: "c", key: "k", ca: "t", client: { cert: "cc", key: "ck" }, certNames: ["a", "b"], crl: "r" },
      ],
    ]),
  ),
};

/** Settings that depend on DNS, covered by discovery.integration.test.ts. */
const WITH_DNS: ReadonlySet<string> = new Set(["discovery-srv", "discovery-srv-name"]);

for (const setting of SETTINGS.filter((candidate) => !WITH_DNS.has(candidate.name))) {
  const { name, kind, ignoredReason, equivalentValues = [], isStrict } = setting;
  if (setting.isSecret === true) {
    test(`${name} has the same effect as its file`, () => {
      const [args, observe, expected] = EFFECTS[`${name}-file`]!;
      const environment = { [environmentNames(setting)[0]!]: readFileSync(args.at(-1)!, "utf8") };
      assert.deepEqual(observe(node(args.slice(0, -2), environment)), expected);
    });
  } else if (ignoredReason === undefined) {
    test(`${name} takes effect`, () => {
      const effect = EFFECTS[name];
      assert.ok(effect !== undefined, "the setting must have an entry in EFFECTS");
      const [args, observe, expected] = effect;
      assert.ok(args.some((arg) => arg.split("=", 1)[0] === `--${name}`));
      assert.deepEqual(omitUndefined(observe(node(args))), expected);
    });
  } else {
    test(`${name} is ignored or rejected`, () => {
      const variable = environmentNames(setting)[1] ?? "";
      for (const value of equivalentValues)
        assert.deepEqual(load([], { [variable]: value }).notices, [], `${value} matches this server's behavior`);
      const other = kind === "flag" ? String(!equivalentValues.includes("true")) : "5";
      if (isStrict === true) {
        assertRejected([`--${name}=${other}`], /is not supported/);
        assertRejected([], /is not supported/, { [variableName(name)]: other });
        if (isInLatestEtcd(name)) assertRejected([], /is not supported/, { [variable]: other });
        return assertRejected(["--config-file", writeConfigFile("yml", `${name}: ${other}\n`)], /is not supported/);
      }
      const { config, notices } = load([], { [variable]: other });
      assert.deepEqual(notices, [{ level: "info", text: `${name} (${variable}) is ignored: ${ignoredReason}` }]);
      assert.deepEqual(buildNodeConfig(config), node([]));
    });
  }
}

test("every flag of etcd 3.4 to 3.7 is recognized, and takes a value if it does in etcd", () => {
  const options = new Map(serve.options.map((option) => [option.name(), option]));
  const kinds: Readonly<Record<EtcdFlag["kind"], readonly string[]>> = {
    flag: ["flag"],
    ignored: ["ignored"],
    text: ["text", "path", "list", "mapping"],
    list: ["text", "list"],
    number: ["text", "number", "size"],
    duration: ["text", "duration"],
  };
  assert.ok(ETCD_FLAGS.length > 160);
  for (const { name, kind, versions } of ETCD_FLAGS) {
    assert.ok(options.has(name), `--${name} (${versions})`);
    const setting = findSetting(name);
    if (setting !== undefined && !(kind === "number" && setting.bareUnitMs !== undefined))
      assert.ok(kinds[kind].includes(setting.kind), `--${name} is a ${kind} in etcd, and a ${setting.kind} here`);
  }
});

test("every variable of etcd 3.7 is read, and none that it ignores stops the server", () => {
  const ignored: string[] = [];
  for (const setting of SETTINGS) {
    for (const name of [setting.name, ...(setting.aliases ?? [])]) {
      const variable = variableName(name, "ETCD_");
      if (isInLatestEtcd(name)) assert.ok(environmentNames(setting).includes(variable), variable);
      else ignored.push(variable);
    }
  }
  for (const value of ["true", "0", "https://example.test/x"]) node([], Object.fromEntries(ignored.map((name) => [name, value])));
  const { notices } = load([], { ETCD_ENABLE_V2: "true", ETCD_BACKUP_INTERVAL: "daily" });
  assert.match(
    notices.map(({ level, text }) => `${level} ${text}`).join(),
    /^warn .*D_ENGINE_BACKUP_INTERVAL.*warn ETCD_ENABLE_V2/,
  );
});

/** Defaults that differ from the latest etcd, with reasons. */
const DIFFERING_DEFAULTS: Readonly<Record<string, string>> = {
  "auto-compaction-retention": "history is bounded by default",
  "grpc-keepalive-interval": "a dead client is detected sooner",
  "host-whitelist": "prevents DNS rebinding",
  cors: "cross-origin requests are denied unless the origin is listed",
  "initial-advertise-peer-urls": "a single member does not listen for peers",
  "initial-cluster": "a single member does not listen for peers",
  "initial-cluster-token": "cluster IDs are random, so no token is needed",
  "listen-peer-urls": "a single member does not listen for peers",
  "listen-client-urls": "the same address, as an IP literal",
  "advertise-client-urls": "defaults to the listen address",
  "log-format": "defaults to text on a terminal",
  "log-outputs": "the same value under a different name",
  "max-concurrent-streams": "streams are limited by default",
  "quota-backend-bytes": "unset has the same meaning as 0",
  "tls-max-version": "the same value under a different name",
  "watch-progress-notify-interval": "0s has the same meaning in etcd",
};

test("all defaults match etcd's, apart from the listed exceptions", () => {
  const { config } = load([]);
  const parseValue = (name: string, text: string): unknown =>
    load([`--${name}=${text}`]).config.get(findSetting(name)?.name ?? name)?.value;
  const differing = ETCD_FLAGS.filter(({ name, versions, defaultValue }) => {
    const setting = findSetting(name);
    if (!versions.endsWith("3.7") || setting === undefined || setting.ignoredReason !== undefined) return false;
    const value = config.get(setting.name)?.value ?? setting.defaultValue;
    return defaultValue === "" || (defaultValue === "false" && value === undefined)
      ? value !== undefined && name !== "data-dir"
      : value !== parseValue(name, defaultValue);
  }).map(({ name }) => name);
  assert.deepEqual(differing.toSorted(), Object.keys(DIFFERING_DEFAULTS).toSorted());
});

test("contradictory settings are rejected", () => {
  assertRejected(["--listen-client-urls", "https://127.0.0.1:1"], /https:\/\/127.0.0.1:1 requires cert-file and key-file/);
  assertRejected(["--listen-metrics-urls", "https://127.0.0.1:1"], /https:\/\/127.0.0.1:1 requires cert-file and key-file/);
  assertRejected(["--auto-compaction-retention=0", "--history-max-bytes=5"], /retains all history/);
  assertRejected(["--config-file", writeConfigFile("yml", "heartbeat: 50\nheartbeat-interval: 60\n")], /keep only one/);
  assertRejected(["--log-outputs", '"a.log"'], /log-outputs: a path starts or ends with a quote/);
  assertRejected(["--cert-file", "c"], /cert-file requires key-file/);
  assertRejected(["--client-cert-auth"], /requires trusted-ca-file/);
  assertRejected(["--client-cert-auth", "--trusted-ca-file", "t"], /requires an https URL in listen-client-urls/);
  assertRejected(["--client-cert-allowed-hostname", "a"], /client-cert-allowed-hostname requires trusted-ca-file/);
  assertRejected(
    ["--client-crl-file", "r", "--trusted-ca-file", "t"],
    /client-crl-file requires an https URL in listen-client-urls/,
  );
  assertRejected(
    ["--peer-tls-cert-names", "a", "--peer-listen", "http://a:1"],
    /peer-tls-cert-names requires peer-tls-cert-file and https in peer-listen/,
  );
  assertRejected(
    ["--peer-tls-crl-file", "r", "--peer-listen", "https://a:1", "--peer-auto-tls"],
    /peer-tls-crl-file requires peer-tls-cert-file and https/,
  );
  assertRejected(
    ["--peer-tls-cert-names", "a", "--peer-tls-cert-hosts", "b", "--peer-listen", "https://a:1"],
    /are mutually exclusive/,
  );
  assertRejected(["--peer-listen", "https://a:1", "--peer-tls-client-cert-file", "c"], /requires peer-tls-client-key-file/);
  assertRejected(
    ["--peer-listen", "https://a:1", "--peer-auto-tls", "--peer-tls-client-cert-file", "c", "--peer-tls-client-key-file", "k"],
    /peer-tls-client-cert-file requires peer-tls-cert-file/,
  );
  assertRejected(["--listen-client-urls", "ftp://127.0.0.1:1"], /invalid URL .*; expected a form such as/);
  assertRejected(["--listen-client-urls", "http://127.0.0.1"], /must have a host and a port/);
  assertRejected(["--listen-client-urls", "http://127.0.0.1:1/path"], /and no path/);
  assertRejected(["--listen-client-urls", ","], /at least one URL is required/);
  assertRejected(["--peer-listen", "https://127.0.0.1:2"], /requires peer-tls-cert-file, peer-tls-key-file and peer-tls-ca-file/);
  assertRejected(["--peer-listen", "http://127.0.0.1:2,https://127.0.0.1:3"], /cannot mix https with other schemes/);
  assertRejected(["--bootstrap", "n1=http://a:1,n2=http://b:1", "--name", "n1"], /peer-listen is required/);
  assertRejected(["--bootstrap", "n1=http://a:1", "--name", "n2"], /does not include this member, n2/);
  assertRejected(["--bootstrap", "n1"], /expected NAME=URL/);
  assertRejected(["--listen-client-urls", "root:password@a:1"], /"\*\*\*@a:1" must have a host and a port/);
  assertRejected(["--auto-compaction-retention", "soon"], /must be a duration/);
  assertRejected(["--auto-compaction-mode", "revision", "--auto-compaction-retention", "1h"], /must be a number of revisions/);
  assertRejected(["--initial-cluster-state", "old"], /must be one of new, existing/);
  assertRejected(["--server-threads", "0"], /server-threads must be at least 1, not 0/);
  assertRejected(
    ["--cipher-suites", "TLS_RSA", "--cert-file", "c", "--key-file", "k", "--listen-client-urls", "https://a:1"],
    /"TLS_RSA" is not supported by this version of Node\.js/,
  );
});

const remarksOf = (...args: readonly string[]): string =>
  node(args)
    .notices.map(({ level, text }) => `${level} ${text}`)
    .join("\n");

test("limits above the supported maximum are clamped with a warning", () => {
  for (const [name, requested, used] of [
    ["limits-max-data-bytes", "8589934592", "4294967296"],
    ["limits-max-txn-ops", "100000", "10000"],
    ["limits-max-request-bytes", "52428800", "16777216"],
    ["max-concurrent-streams", "4294967295", "1000000"],
    ["server-threads", "64", "32"],
  ] as const)
    assert.equal(remarksOf(`--${name}`, requested), `warn ${name} ${requested} exceeds the maximum; using ${used}`);
  assert.equal(
    node(["--limits-max-data-bytes", "-1"]).engine.limits?.maxDataBytes,
    4 * 2 ** 30,
    "a negative number means the largest quota",
  );
});

test("a remotely reachable listener without TLS is served with a warning", () => {
  assert.match(
    remarksOf("--listen-client-urls", "http://0.0.0.0:1,http://127.0.0.1:2"),
    /^warn listen-client-urls exposes http:\/\/0.0.0.0:1 without TLS: any/,
  );
  assert.match(remarksOf("--peer-listen", "http://10.0.0.1:2"), /^warn peer-listen exposes http:\/\/10.0.0.1:2 without TLS/);
  assert.equal(remarksOf("--listen-client-urls", "http://localhost:1,unix:///run/d"), "");
});

test("an unused certificate causes a warning", () => {
  assert.match(
    remarksOf("--cert-file", "c", "--key-file", "k"),
    /^warn cert-file is ignored because listen-client-urls has no https URL$/,
  );
  assert.match(remarksOf("--trusted-ca-file", "t"), /^warn trusted-ca-file is ignored/);
  const peer = ["--peer-listen", "http://127.0.0.1:2", "--peer-tls-cert-file", "c", "--peer-tls-key-file", "k"];
  assert.match(remarksOf(...peer), /^warn peer-tls-cert-file is not enforced yet/);
});

test("dialing peers with client certificates causes a warning if clients share the same CA", () => {
  const peerFlags = [
    "--peer-tls-cert-file",
    "c",
    "--peer-tls-key-file",
    "k",
    "--peer-tls-client-cert-file",
    "cc",
    "--peer-tls-client-key-file",
    "ck",
  ];
  const args = ["--peer-listen", "https://a:1", ...peerFlags, "--peer-tls-ca-file", "members.pem", "--trusted-ca-file"];
  const clients = ["--cert-file", "c", "--key-file", "k", "--listen-client-urls", "https://a:2"];
  assert.match(
    remarksOf(...args, "members.pem", ...clients),
    /^warn with peer-tls-client-cert-file, any client certificate from this CA is accepted as a peer/,
  );
  assert.equal(remarksOf(...args, "clients.pem", ...clients), "");
  assert.equal(remarksOf(...args, "members.pem", ...clients, "--peer-tls-cert-names", "n1"), "");
});

test("a server can listen on both http and https", () => {
  const urls = "https://0.0.0.0:1,http://127.0.0.1:2";
  const { serve: options } = node(["--listen-client-urls", urls, "--cert-file", "c", "--key-file", "k"]);
  assert.deepEqual([options.listen, options.tls?.cert], [urls.split(","), "c"]);
});

test("a peer port admits everyone only by a flag, or by an http URL that other machines can reach", () => {
  const isInsecure = (...args: string[]): unknown => node(["--peer-listen", ...args]).engine.peer?.insecure;
  assert.deepEqual([isInsecure("http://127.0.0.1:1"), isInsecure("10.0.0.1:1")], [undefined, undefined]);
  assert.deepEqual([isInsecure("http://10.0.0.1:1"), isInsecure("127.0.0.1:1", "--peer-insecure")], [true, true]);
});

test("the command from etcd's release pages starts a single, externally reachable member", () => {
  const url = "http://0.0.0.0:2380";
  const args = [
    "--name",
    "s1",
    "--listen-peer-urls",
    url,
    "--initial-advertise-peer-urls",
    url,
    "--initial-cluster",
    `s1=${url}`,
  ];
  const { engine } = node([...args, "--insecure"]);
  assert.deepEqual(omitUndefined(engine.peer), {
    listen: "0.0.0.0:2380",
    advertise: "127.0.0.1:2380",
    insecure: true,
  });
  assert.deepEqual(engine.bootstrap, { s1: "127.0.0.1:2380" });
});

test("a retention of 0 keeps all history", () => {
  assert.equal(node(["--auto-compaction-retention", "0"]).engine.history, "forever");
});

test("config print emits a configuration file that reproduces the settings", async () => {
  const args = [
    "--name",
    "a: b",
    "--insecure",
    "--heartbeat",
    "200ms",
    "--listen-metrics-urls",
    "http://127.0.0.1:1,http://127.0.0.1:2",
  ];
  const printed = await run(["config", "print", ...args], { environment: { ETCD_DATA_DIR: "/d", D_ENGINE_LOG_LEVEL: "warn" } });
  assert.deepEqual([printed.code, printed.stderr], [EXIT.ok, ""]);
  assert.match(printed.stdout, /^name: "a: b" # flag$/m);
  assert.match(printed.stdout, /^data-dir: \/d # ETCD_DATA_DIR$/m);
  assert.match(printed.stdout, /^election-timeout: 1s # default$/m);
  const reloaded = node(["--config-file", writeConfigFile("yml", printed.stdout)]);
  // The file states the defaults, so only the resolved options are the same.
  const resolved = (settings: NodeConfig): unknown => ({ ...settings, engine: resolveOptions(settings.engine) });
  assert.deepEqual(resolved(reloaded), resolved(node(args, { ETCD_DATA_DIR: "/d", D_ENGINE_LOG_LEVEL: "warn" })));
  const json = await run(["config", "print", "-o", "json", ...args]);
  const parsed = JSON.parse(json.stdout) as Readonly<Record<string, unknown>>;
  assert.equal(parsed["name"], "a: b");
  assert.deepEqual(parsed["listen-metrics-urls"], ["http://127.0.0.1:1", "http://127.0.0.1:2"]);
});

test("config check prints ok or the error", async () => {
  assert.deepEqual(await run(["config", "check"]).then(({ code, stdout }) => [code, stdout]), [EXIT.ok, "ok\n"]);
  const invalid = await run(["config", "check", "--cert-file", "c"]);
  assert.equal(invalid.code, EXIT.usage);
  assert.match(invalid.stderr, /^d-engine: cert-file requires key-file\n/);
  const ignored = await run(["config", "check", "--snapshot-count", "5"]);
  assert.match(
    ignored.stderr,
    /snapshot-count \(flag\) is ignored: the WAL is stored in the data directory and truncated based on its size/,
  );
});

test("with --if-wiped replace, an existing member can ask the peers in --bootstrap for a replacement", () => {
  const args = ["--name=a", "--peer-listen=http://127.0.0.1:1", "--bootstrap=a=http://127.0.0.1:1,b=http://127.0.0.1:2"];
  assert.equal(buildNodeConfig(load(args).config, true).engine.join, undefined);
  assert.deepEqual(buildNodeConfig(load([...args, "--if-wiped=replace"]).config, true).engine.join, ["127.0.0.1:2"]);
});
