/**
 * Follows the advice in the CLI's errors and warnings: each case makes a mistake, checks the message,
 * does what it says, and expects success. engine/advice.integration.test.ts does the same for the API.
 *
 * Advice that needs a cluster or a failure is tested with the feature that it concerns: --if-wiped in
 * serve.corrections, `recover` and --force-new-cluster in recover.cluster, `auth recover` in
 * auth-recover, `cert rotate-ca` in certs, the note of `member add` in serve.member-add, --port of
 * `dev` in main, and the peer port warning in peer-port and production.
 */
import assert from "node:assert/strict";
import { mkdirSync, writeFileSync } from "node:fs";
import { request, type IncomingMessage } from "node:http";
import { test } from "node:test";
import { Engine } from "../index.ts";
import { serve } from "../server/index.ts";
import { startServed } from "../server/test/wire.ts";
import { configCheck } from "./commands/config.ts";
import { loadConfig } from "./config/load-config.ts";
import { buildNodeConfig } from "./config/node-config.ts";
import { EXIT } from "./exit.ts";
import { run, type CliResult } from "./test/run-cli.ts";
import { temporaryDirectory } from "../../test/support/temporary-directory.ts";

/** A mistake, its message, and the remedies. A remedy that starts with "+" is appended to the mistake. */
type Case = readonly [mistake: string, advice: RegExp, ...remedies: string[]];

/** Matches the names of API options, which a CLI user cannot act on. */
const OPTION_NAME = /\b(peer|tls|auth|limits)\.[a-z]|`bootstrap`|\b[a-z]+[A-Z][a-z]+\b|: true\b/;

/** A remedy may have several commands, separated by ";". */
async function followAdvice(cases: readonly Case[], execute: (line: string) => Promise<CliResult>): Promise<void> {
  for (const [mistake, advice, ...remedies] of cases) {
    const { stderr } = await execute(mistake);
    assert.match(stderr, advice, `${mistake}\n${stderr}`);
    assert.doesNotMatch(stderr.replaceAll(/\/\S+/g, ""), OPTION_NAME);
    for (const line of remedies.flatMap((remedy) => remedy.split("; "))) {
      const result = await execute(line.replace(/^\+/, `${mistake} `));
      assert.equal(result.code, EXIT.ok, `${line}\n${result.stderr}`);
      assert.doesNotMatch(result.stderr, advice);
    }
  }
}

/** Returns a directory with the certificates of the member n1 and the client app. */
async function withCertificates(): Promise<string> {
  const directory = temporaryDirectory();
  assert.equal((await run(["cert", "create", "n1=127.0.0.1", "app", "--dir", directory])).code, EXIT.ok);
  return directory;
}

test("the advice about settings leads to a valid configuration", async () => {
  const directory = await withCertificates();
  writeFileSync(`${directory}/join.key`, "0123456789abcdef".repeat(4));
  mkdirSync(`${directory}/etcd/member/wal`, { recursive: true });
  const [cert, key, ca] = ["cert-file @/n1/cert.pem", "key-file @/n1/key.pem", "trusted-ca-file @/n1/ca.pem"];
  const https = "--listen-client-urls https://127.0.0.1:2379";
  const [tls, peerTls] = [`${https} --${cert} --${key}`, `--peer-tls-${cert} --peer-tls-${key} --peer-tls-ca-file @/n1/ca.pem`];
  const [peer, securePeer] = ["--peer-listen http://127.0.0.1:2380", "--bootstrap true --peer-listen https://127.0.0.1:2380"];
  const list = "--bootstrap n1=http://10.0.0.1:2380,n2=http://10.0.0.2:2380";
  const oidc = "--oidc-issuer http://keycloak:8080 --oidc-audience a";
  await followAdvice(
    [
      [
        "--listen-client-urls http://0.0.0.0:2379",
        /Use https, or set insecure/,
        "+--insecure",
        tls.replace("127.0.0.1", "0.0.0.0"),
      ],
      [https, /requires cert-file and key-file, or auto-tls/, tls, "+--auto-tls"],
      [`${https} --${cert}`, /requires key-file/, tls],
      [`${tls} --client-cert-auth`, /requires trusted-ca-file/, `+--${ca}`],
      [`${tls} --client-cert-user dns`, /requires trusted-ca-file/, `+--${ca}`],
      [`--${cert} --${key}`, /listen-client-urls has no https URL/, tls],
      [securePeer, /requires peer-tls-cert-file, peer-tls-key-file and peer-tls-ca-file/, `+${peerTls}`],
      [`${securePeer},http://127.0.0.1:2381 ${peerTls}`, /cannot mix https/, `${securePeer},https://127.0.0.1:2381 ${peerTls}`],
      [
        `${peer} --peer-tls-cert-names n1`,
        /requires peer-tls-cert-file and https/,
        `${securePeer} ${peerTls} --peer-tls-cert-names n1`,
      ],
      [
        `${securePeer} --peer-auto-tls --peer-tls-ca-file @/n1/ca.pem`,
        /remove peer-tls-ca-file, or set peer-tls-cert-file and peer-tls-key-file/,
        `${securePeer} --peer-auto-tls`,
        `+--peer-tls-${cert} --peer-tls-${key}`,
      ],
      [`${securePeer} --peer-auto-tls`, /d-engine cert create/, `${securePeer} ${peerTls}`],
      [
        `${tls} --${ca} ${securePeer} ${peerTls} --peer-tls-client-${cert} --peer-tls-client-${key}`,
        /Set peer-tls-cert-names/,
        "+--peer-tls-cert-names n1",
      ],
      [
        `${securePeer} ${peerTls} --peer-join-key-file @/join.key`,
        /mutually exclusive/,
        `${securePeer} --peer-join-key-file @/join.key`,
      ],
      [
        "--peer-listen http://0.0.0.0:2380 --join 10.0.0.2:2380",
        /peer-advertise: peers cannot connect to a wildcard/,
        "+--peer-advertise http://10.0.0.1:2380",
      ],
      [
        `--name n1 ${list} --peer-listen http://10.0.0.9:2380`,
        /listen on that address, or set --peer-advertise=10.0.0.1:2380/,
        "+--peer-advertise=10.0.0.1:2380",
        `--name n1 ${list} --peer-listen http://10.0.0.1:2380`,
      ],
      [
        `--name n1 ${list} ${peer} --peer-advertise http://10.0.0.9:2380`,
        /does not match .* which --bootstrap lists .* make them the same/,
        `--name n1 ${list} ${peer} --peer-advertise http://10.0.0.1:2380`,
      ],
      [`--name n1 ${list}`, /peer-listen is required/, "+--peer-listen http://10.0.0.1:2380"],
      [`${list} --peer-listen http://10.0.0.1:2380`, /does not include this member/, "+--name n1"],
      ["--join 10.0.0.2:2380", /peer-listen/, `+${peer}`],
      [`${peer} --initial-cluster-state existing`, /neither join nor bootstrap/, "+--join 10.0.0.2:2380"],
      ["--data-dir @/etcd", /use a separate data directory/, "--data-dir @/own"],
      [peer, /describe no cluster.* set --bootstrap to true/, "+--bootstrap true", "+--join 10.0.0.2:2380"],
      ["--peer-join-key-file @/join.key", /requires peer-listen/, `+${peer} --bootstrap true`],
      ["--listen-client-urls 0.0.0.0:2379", /requires cert-file and key-file, or insecure/, "+--insecure", `+--${cert} --${key}`],
      ["--heartbeat 1000 --election-timeout 1s", /election-timeout: .* three times --heartbeat/, "+--election-timeout 3000"],
      ["--heartbeat-interval 1000 --election-timeout 1s", /three times --heartbeat-interval/, "+--heartbeat 100"],
      ["--allowed-origins https://a.test/", /allowed-origins: .* without a path/, "--allowed-origins https://a.test"],
      ["--cors *", /cors is \*: .* any website/, "--cors https://a.test"],
      ["--audit-omit user=a", /require audit-to/, "+--audit-to stdout"],
      [
        "--auth-token jwt,sign-method=ES256",
        /priv-key of auth-token or pub-key of auth-token is required/,
        "--auth-token jwt,sign-method=ES256,priv-key=@/n1/key.pem",
      ],
      ["--oidc-issuer https://login.test", /requires both oidc-issuer and oidc-audience/, "+--oidc-audience a"],
      [oidc, /set --oidc-allow-http to permit http/, "+--oidc-allow-http"],
      [
        `${oidc} --oidc-jwks-file @/join.key --oidc-jwks-url https://k`,
        /cannot be combined with --oidc-jwks-url/,
        `${oidc} --oidc-jwks-file @/join.key`,
      ],
    ],
    (line) =>
      run(["config", "check", ...line.replaceAll("@", directory).split(" ")], {
        environment: { D_ENGINE_DATA_DIR: `${directory}/data` },
      }),
  );
});

test("the advice of client commands leads to success", async (context) => {
  const { address, engine } = await startServed(context, { auth: { bcryptCost: 4 } }, { thread: "inline" });
  for (const value of ["1", "2", "3", "4"]) await engine.put("k", value);
  await engine.maintenance.compact(3);
  const environment = { D_ENGINE_ENDPOINTS: address };
  const root = "--user root:secret";
  await followAdvice(
    [
      ["get", /use --all to match every key/, "+--all"],
      ["get  --prefix", /use --all instead/, "get --all"],
      ["put n --x", /start with - after --/, "put n -- --x"],
      ["stauts", /Did you mean status/, "status"],
      ["get k --nothing", /get --help for usage/, "get --help"],
      ["history k --limit 1", /--limit 0 to show all/, "history k --limit 0"],
      [
        "watch k --rev 2 --count 1",
        /before revision 3 has been compacted: start from that revision/,
        "watch k --rev 3 --count 1",
      ],
      ["limit set prefix k", /specify a limit, such as --max-bytes/, ...["bytes", "keys"].map((name) => `+--max-${name} 100000`)],
      ["role grant-permission app read other", /with role list, or create one with role add/, "role add app; role list; +"],
      ["user grant-role ann app", /with user list, or create one with user add/, "user add ann:secret; user list; +"],
      ["role revoke-permission app k", /use --prefix for a prefix/, "role grant-permission app read k --prefix; +--prefix"],
      ["auth enable", /create it with d-engine user add root/, "user add root --no-password"],
      ["auth enable", /set a password for one/, "user passwd root --new-user-password secret; +"],
      ["get k", /specify --user or --token/, `+${root}`],
      ["get k --password secret", /--password requires --user/, "+--user root"],
    ],
    (line) => run(line.trimEnd().split(" "), { environment }),
  );
});

test("locks finds a lock among many keys without a prefix", async (context) => {
  const { address, engine } = await startServed(context, {}, { thread: "inline", timeoutMs: 60_000 });
  for (let i = 0; i < 1_000; i++)
    await engine.txn({ success: Array.from({ length: 100 }, (_, j) => ({ put: `a${i * 100 + j}`, value: "" })) });
  await engine.lock("jobs/mail", { leaseTtlMs: 600_000 });
  const { stdout, stderr } = await run(["lock-holder", "list", "--timeout", "60s"], {
    environment: { D_ENGINE_ENDPOINTS: address },
  });
  assert.deepEqual([/\njobs\/mail /.test(stdout), stderr], [true, ""]);
});

test("the advice about TLS, endpoints and missing arguments leads to success", async (context) => {
  const directory = await withCertificates();
  const [ca, cert, key] = ["ca", "cert", "key"].map((name) => `${directory}/n1/${name}.pem`) as [string, string, string];
  const engine = await Engine.open({ dataDir: `${directory}/data`, thread: "inline", unsafeNoFsync: true });
  context.after(() => engine.close());
  const tls = { ca, cert, key, requireClientCert: true };
  const server = await serve(engine, { listen: "127.0.0.1:0", advertise: [], serverThreads: 1, tls });
  context.after(() => server.close({ graceMs: 0 }));
  await engine.put("perf/a", "1");
  const environment = { D_ENGINE_ENDPOINTS: `https://${server.addresses[0]}` };
  const execute = (line: string): Promise<CliResult> => run(line.replaceAll("@", directory).split(" "), { environment });
  const client = "--cacert @/app/ca.pem --cert @/app/cert.pem --key @/app/key.pem";
  assert.match((await execute(`check perf --prefix perf/ ${client}`)).stderr, /choose another with --prefix/);
  // The exit status of `check perf` depends on the speed of the machine.
  assert.match((await execute(`check perf --prefix other/ --seconds 1 --clients 1 ${client}`)).stdout, /writes per second/);
  await followAdvice(
    [
      ["status", /use --cacert to specify the CA/, `+${client}`],
      ["status --cacert @/app/ca.pem", /\(--cert, --key\)/, `status ${client}`],
      [
        `endpoint health --cluster ${client}`,
        /specify the servers with --endpoints/,
        `endpoint health ${client} --endpoints ${environment.D_ENGINE_ENDPOINTS}`,
      ],
      ["cert create app --dir @", /renew it/, "cert renew --all --dir @"],
      ["cert rotate-ca use --dir @", /add one first/, "cert rotate-ca add --dir @"],
      ["cert rotate-ca add --dir @", /use or drop one/, "cert rotate-ca use --dir @; cert rotate-ca drop --dir @"],
    ],
    execute,
  );
  await server.close({ graceMs: 0 });
  await engine.close();
  await followAdvice(
    [
      ["recover", /--from-survivor.* not specified/, "survivor inspect @/data"],
      ["recover --from-survivor @/data", /pass --yes/, "+--yes"],
    ],
    execute,
  );
});

test("--allowed-hosts and --allowed-origins admit the requests that their errors name", async (context) => {
  for (const [flag, headers] of [
    ["--allowed-hosts", { host: "store.example.com" }],
    ["--allowed-origins", { origin: "https://app.example.com" }],
  ] as const) {
    const responseWith = async (flags: readonly string[]): Promise<string> => {
      const { serve: options } = buildNodeConfig(loadConfig(configCheck.parseLine(flags).line, {}).config);
      const { address } = await startServed(context, { http: options.http }, { thread: "inline" });
      const response = await new Promise<IncomingMessage>((resolve) =>
        request(`http://${address}/kv/k`, { method: "PUT", headers }, resolve).end(),
      );
      return `${response.statusCode} ${(await response.toArray()).join("")}`;
    };
    assert.match(await responseWith([]), new RegExp(`^4.*${flag}`));
    assert.match(await responseWith([flag, Object.values(headers)[0]!]), /^2/);
  }
});
