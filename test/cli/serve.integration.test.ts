/**
 * Tests `d-engine serve` as a process: output, listeners, signals, certificates, and a three-member
 * cluster started the etcd way.
 */
import assert from "node:assert/strict";
import { spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { existsSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { request } from "node:http";
import { connect } from "node:net";
import path from "node:path";
import { createInterface } from "node:readline";
import { connect as connectTls, type TLSSocket } from "node:tls";
import { test } from "node:test";
import { setTimeout } from "node:timers/promises";
import { CERTIFICATE, KEY } from "../../src/rpc/test/certificate.ts";
import { EXIT } from "../../src/cli/exit.ts";
import { freePorts } from "../../src/host/network/node-free-ports.ts";
import { CliProcess, startServer } from "../../src/cli/test/processes.ts";
import { run, type CliResult } from "../../src/cli/test/run-cli.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { slowTest } from "../support/depth.ts";

const runAt = (address: string, ...args: readonly string[]): Promise<CliResult> => run([...args, "--endpoints", address]);

test(
  "startup output shows the version, data directory, sync latency and listeners, and suggests three working commands",
  { timeout: 60_000 },
  async (context) => {
    const { program, directory } = await startServer(context, ["--name", "n1", "--log-format", "text"]);
    const data = path.join(directory, "data");
    assert.match(
      program.stderr,
      /^.*info +opened[^\n]*\nd-engine \d+\.\d+\.\d+(?:-[\w.]+)? \(etcd API 3\.\d+\.\d+\): member n1 \([0-9a-f]{16}\) of cluster [0-9a-f]{16}\n/,
    );
    assert.ok(program.stderr.includes(`  data     ${data} (fsync latency `), program.stderr);
    assert.match(
      program.stderr,
      /\(fsync latency [\d.]+ ms\)\n  clients  http:\/\/127\.0\.0\.1:\d+\ndashboard: http:\S+\ntry, in another terminal:\n/,
    );
    assert.equal(program.stdout, "", "only results are written to standard output, and a server has none");
    const suggestions = /try, in another terminal:\n {2}(.*)\n {2}(.*)\n {2}(.*)\n/.exec(program.stderr)?.slice(1) ?? [];
    const [put = "", get = "", curl = ""] = suggestions.map((line) => line.replace(/^node \S+main\.js /, ""));
    assert.equal((await run(put.split(" "))).code, EXIT.ok);
    assert.equal((await run(get.split(" "))).stdout, "greeting\nhello\n");
    const [, url = ""] = /^curl (\S+)$/.exec(curl) ?? [];
    assert.match(await (await fetch(url)).text(), /hello/);
    assert.deepEqual(
      readdirSync(data).filter((name) => name.startsWith(".sync")),
      [],
      "the measurement leaves no file behind",
    );
  },
);

test(
  "a signal shuts the server down gracefully with status 0, and its data survives a restart",
  { timeout: 60_000 },
  async (context) => {
    const directory = temporaryDirectory();
    for (const [signal, value] of [
      ["SIGTERM", "1"],
      ["SIGINT", "2"],
    ] as const) {
      const { program, address } = await startServer(context, [], directory);
      const before = await runAt(address, "get", "k", "--print-value-only");
      assert.equal(before.stdout, value === "1" ? "" : "1\n");
      await runAt(address, "put", "k", value);
      const watching = runAt(address, "watch", "k", "--rev", "1");
      program.child.kill(signal);
      assert.equal(await program.exited, EXIT.ok);
      assert.match(program.stderr, /shutting down: draining in-flight requests, then transferring leadership/);
      assert.match(program.stderr, /"closed"/);
      void watching;
    }
  },
);

test(
  "with the data directory memory: the server writes no files and reports that nothing is persisted",
  { timeout: 60_000 },
  async (context) => {
    const cwd = temporaryDirectory();
    const program = new CliProcess(context, ["serve", "--data-dir", "memory:", "--listen-client-urls", "http://127.0.0.1:0"], {
      cwd,
    });
    await program.waitForOutput(/"data":"memory: not persisted"/);
    await program.waitForOutput(/ready to serve client requests/);
    assert.deepEqual(readdirSync(cwd), []);
  },
);

slowTest(
  "initial-cluster is ignored if the directory already holds this member's data",
  { timeout: 120_000 },
  async (context) => {
    const directory = temporaryDirectory();
    const data = path.join(directory, "data");
    const [firstPort = 0, secondPort = 0] = await freePorts(2);
    const serve = (args: readonly string[]): CliProcess =>
      new CliProcess(context, [
        "serve",
        "--name",
        "n1",
        "--data-dir",
        data,
        "--listen-client-urls",
        "http://127.0.0.1:0",
        ...args,
      ]);
    const stop = async (program: CliProcess): Promise<void> => {
      program.child.kill("SIGTERM");
      assert.equal(await program.exited, EXIT.ok, program.stderr);
    };
    const peer = (port: number): readonly string[] => ["--listen-peer-urls", `http://127.0.0.1:${port}`];
    const first = serve([...peer(firstPort), "--initial-cluster", `n1=http://127.0.0.1:${firstPort}`]);
    const [, cluster = ""] = await first.waitForOutput(/"cluster":"([0-9a-f]{16})/);
    await first.waitForOutput(/ready to serve client requests/);
    await stop(first);
    const lists = [
      `n1=http://127.0.0.1:${secondPort}`,
      `n1=http://127.0.0.1:${firstPort},n2=http://127.0.0.1:${secondPort}`,
      `other=http://127.0.0.1:${secondPort}`,
    ];
    for (const list of lists) {
      const restarted = serve([...peer(secondPort), "--initial-cluster", list]);
      assert.equal((await restarted.waitForOutput(/"cluster":"([0-9a-f]{16})/))[1], cluster, "the cluster ID is unchanged");
      await restarted.waitForOutput(/ready to serve client requests/);
      assert.match(restarted.stderr, /is ignored: .* this member was bootstrapped with /);
      await stop(restarted);
    }
    const same = serve([
      ...peer(firstPort),
      "--initial-cluster",
      `n1=http://127.0.0.1:${firstPort}`,
      "--initial-cluster-token",
      "another",
    ]);
    await same.waitForOutput(/ready to serve client requests/);
    assert.doesNotMatch(same.stderr, /bootstrapped with/);
    await stop(same);
    const other = new CliProcess(context, [
      "serve",
      "--name",
      "n2",
      "--data-dir",
      data,
      "--listen-client-urls",
      "http://127.0.0.1:0",
    ]);
    assert.equal(await other.exited, EXIT.rejected);
    assert.match(other.stderr, /belongs to member n1/);
  },
);

test("a backup restored for a single member can be served with any initial-cluster", { timeout: 60_000 }, async (context) => {
  const { address, directory } = await startServer(context);
  const file = path.join(directory, "backup");
  const data = path.join(directory, "restored");
  await runAt(address, "put", "a", "b");
  assert.equal((await runAt(address, "snapshot", "save", file)).code, EXIT.ok);
  assert.equal((await run(["snapshot", "restore", file, "--data-dir", data, "--name", "n1"])).code, EXIT.ok);
  const [port = 0] = await freePorts(1);
  const url = `http://127.0.0.1:${port}`;
  const program = new CliProcess(context, [
    ...["serve", "--name", "n1", "--data-dir", data, "--listen-client-urls", "http://127.0.0.1:0"],
    ...["--listen-peer-urls", url, "--initial-cluster", `n1=${url}`],
  ]);
  const [, restored = ""] = await program.waitForOutput(/clients(?: +|":")http:\/\/([^,\s"]+)/);
  await program.waitForOutput(/ready to serve client requests/);
  assert.equal((await runAt(restored, "get", "a")).stdout, "a\nb\n");
});

test("a port conflict is detected before the cluster is bootstrapped", { timeout: 60_000 }, async (context) => {
  const { address, directory } = await startServer(context);
  const [peer = 0] = await freePorts(1);
  const cases: readonly (readonly [setting: string, args: readonly string[]])[] = [
    ["listen-client-urls", ["--listen-client-urls", `http://${address}`]],
    ["listen-metrics-urls", ["--listen-client-urls", "http://127.0.0.1:0", "--listen-metrics-urls", `http://${address}`]],
    ["peer-listen", ["--listen-client-urls", "http://127.0.0.1:0", "--peer-listen", `http://${address}`, "--bootstrap=true"]],
  ];
  for (const [setting, args] of cases) {
    const data = path.join(directory, setting);
    const program = new CliProcess(context, ["serve", "--data-dir", data, ...args]);
    assert.equal(await program.exited, EXIT.rejected, program.stderr);
    assert.ok(program.stderr.includes(`${setting}: ${address} is already in use by another process`), program.stderr);
    assert.equal(existsSync(data), false);
  }
  const twice = [`http://127.0.0.1:${peer}`, `http://127.0.0.1:${peer}`];
  const data = path.join(directory, "twice");
  const program = new CliProcess(context, [
    ...["serve", "--data-dir", data, "--listen-client-urls", twice[0] ?? "", "--listen-metrics-urls", twice[1] ?? ""],
  ]);
  assert.equal(await program.exited, EXIT.usage, program.stderr);
  assert.match(program.stderr, /is already used by listen-client-urls/);
  assert.equal(existsSync(data), false);
});

test("a second signal terminates the server immediately", { timeout: 60_000 }, async (context) => {
  // The other two members are down, so a write has no quorum and delays graceful shutdown.
  const directory = temporaryDirectory();
  const [firstPort = 0, secondPort = 0] = await freePorts(2);
  const program = new CliProcess(context, [
    ...["serve", "--name", "n1", "--data-dir", path.join(directory, "data"), "--listen-client-urls", "http://127.0.0.1:0"],
    ...[
      "--listen-peer-urls",
      `http://127.0.0.1:${firstPort}`,
      "--initial-cluster",
      `n1=http://127.0.0.1:${firstPort},n2=http://127.0.0.1:${secondPort}`,
    ],
  ]);
  const [, address = ""] = await program.waitForOutput(/clients(?: +|":")http:\/\/([^,\s"]+)/);
  // This command is a single gRPC call, which the metrics count as soon as it starts.
  const writing = runAt(address, "lease", "grant", "60", "--timeout", "1m");
  while (
    (await get(address, "/metrics"))[1].includes(
      'grpc_server_started_total{grpc_type="unary",grpc_service="etcdserverpb.Lease",grpc_method="LeaseGrant"} 0',
    )
  );
  program.child.kill("SIGTERM");
  await program.waitForOutput(/shutting down/);
  program.child.kill("SIGTERM");
  assert.equal(await program.exited, 143);
  assert.doesNotMatch(program.stderr, /ready to serve client requests/, "the server is not ready without a quorum");
  assert.equal((await writing).code, EXIT.mayHaveApplied);
});

test(
  "with wait-for-dir, a second process with the same settings waits and takes over however the first one exits",
  { timeout: 120_000 },
  async (context) => {
    const directory = temporaryDirectory();
    const [client = 0, metrics = 0, peer = 0] = await freePorts(3);
    const url = `http://127.0.0.1:${client}`;
    const start = (waitFor: string): CliProcess =>
      new CliProcess(context, [
        ...["serve", "--data-dir", path.join(directory, "data"), "--listen-client-urls", url, "--wait-for-dir", waitFor],
        ...["--listen-metrics-urls", `http://127.0.0.1:${metrics}`, "--listen-peer-urls", `http://127.0.0.1:${peer}`],
      ]);
    const READY = /ready to serve client requests/;
    let serving = start("1m");
    await serving.waitForOutput(READY);
    const impatient = start("300ms");
    assert.equal(await impatient.exited, EXIT.rejected);
    assert.match(impatient.stderr, /data is in use by process/);
    const stopped = start("1m");
    await stopped.waitForOutput(/waiting for it to be released/);
    stopped.child.kill("SIGTERM");
    assert.equal(await stopped.exited, EXIT.ok);
    for (const signal of ["SIGKILL", "SIGTERM"] as const) {
      const next = start("1m");
      await next.waitForOutput(/waiting for it to be released/);
      assert.equal((await runAt(`127.0.0.1:${client}`, "put", "k", signal)).code, EXIT.ok);
      serving.child.kill(signal);
      await next.waitForOutput(READY);
      assert.match((await runAt(`127.0.0.1:${client}`, "get", "k")).stdout, new RegExp(signal));
      serving = next;
    }
  },
);

test(
  "the server prints the reason and exits with status 4 if it cannot open, or 2 if its settings are invalid",
  { timeout: 60_000 },
  async (context) => {
    const { address, directory } = await startServer(context);
    const runToExit = async (
      args: readonly string[],
      environment: Readonly<Record<string, string>> = {},
    ): Promise<readonly [unknown, string]> => {
      const program = new CliProcess(context, ["serve", ...args], { environment });
      return [await program.exited, program.stderr];
    };
    const data = path.join(directory, "data");
    const [locked, lockedError] = await runToExit(["--data-dir", data, "--listen-client-urls", "http://127.0.0.1:0"]);
    assert.deepEqual([locked, /"level":"error".*"msg":".*in use/.test(lockedError)], [EXIT.rejected, true], lockedError);
    const [taken, takenError] = await runToExit([
      "--data-dir",
      path.join(directory, "other"),
      "--listen-client-urls",
      `http://${address}`,
    ]);
    assert.equal(taken, EXIT.rejected);
    assert.match(takenError, /is already in use by another process/);
    assert.deepEqual((await runToExit(["--nmae", "x"]))[0], EXIT.usage);
    const timing = ["--heartbeat-interval", "900", "--election-timeout", "1000"];
    assert.match((await runToExit([...timing, "--data-dir", path.join(directory, "third")]))[1], /heartbeat/);
    const [joined, joinError] = await runToExit([
      "--initial-cluster-state",
      "existing",
      "--data-dir",
      path.join(directory, "fourth"),
    ]);
    assert.equal(joined, EXIT.rejected);
    assert.match(joinError, /neither join nor bootstrap lists another member to join/);
  },
);

test(
  "settings come from a file and the environment, and the command defaults to serve, as in etcd",
  { timeout: 60_000 },
  async (context) => {
    const directory = temporaryDirectory();
    const file = path.join(directory, "etcd.yml");
    writeFileSync(file, `name: of-the-file\nlisten-client-urls: http://127.0.0.1:0\nlog-level: error\n`);
    const environment = { ETCD_DATA_DIR: path.join(directory, "data"), D_ENGINE_LOG_LEVEL: "info", ETCD_SNAPSHOT_COUNT: "10000" };
    const program = new CliProcess(context, ["--config-file", file, "--name", "of-the-flag"], { environment });
    await program.waitForOutput(/ready to serve client requests/);
    assert.match(program.stderr, /"name":"of-the-flag"/);
    assert.match(program.stderr, /snapshot-count \(ETCD_SNAPSHOT_COUNT\) is ignored/);
    assert.ok(readdirSync(path.join(directory, "data")).length > 0);
  },
);

/** Parses each line of a JSON log. */
const parseLog = (stderr: string): readonly Readonly<Record<string, unknown>>[] =>
  stderr
    .trimEnd()
    .split("\n")
    .map((line) => JSON.parse(line) as Readonly<Record<string, unknown>>);

test("every line of a JSON log is JSON, even if startup fails", { timeout: 60_000 }, async (context) => {
  const { program, address, directory } = await startServer(context, [
    "--snapshot-count",
    "5",
    "--unsafe-no-fsync",
    "--max-txn-ops",
    "20000",
  ]);
  program.child.kill("SIGTERM");
  assert.equal(await program.exited, EXIT.ok);
  const lines = parseLog(program.stderr);
  for (const { level, ts: time, msg: message } of lines)
    assert.ok(
      ["info", "warn"].includes(String(level)) && !Number.isNaN(Date.parse(String(time))) && message !== "",
      program.stderr,
    );
  assert.match(String(lines[0]?.["msg"]), /^snapshot-count \(flag\) is ignored/);
  assert.ok(lines.some(({ msg, clients }) => msg === "serving" && clients === `http://${address}`));
  for (const args of [
    ["--nmae", "x"],
    ["--cert-file", "x"],
    ["--config-file", path.join(directory, "none")],
    ["one", "word"],
  ]) {
    const failing = new CliProcess(context, ["serve", ...args]);
    assert.equal(await failing.exited, EXIT.usage);
    assert.deepEqual(
      parseLog(failing.stderr).map(({ level }) => level),
      ["error"],
      failing.stderr,
    );
    const inText = new CliProcess(context, ["serve", "--log-format", "text", ...args]);
    assert.equal(await inText.exited, EXIT.usage);
    assert.match(inText.stderr, /^d-engine: /);
  }
});

const get = (
  address: string,
  urlPath: string,
  headers: Readonly<Record<string, string>> = {},
): Promise<readonly [number | undefined, string]> =>
  new Promise((resolve, reject) => {
    const [host = "", port = ""] = address.split(":");
    request({ host, port, path: urlPath, headers }, (response) => {
      let text = "";
      response.on("data", (bytes: Buffer) => (text += String(bytes)));
      response.on("end", () => resolve([response.statusCode, text]));
    })
      .on("error", reject)
      .end();
  });

test("--listen-metrics-urls serves only /metrics and the probes", { timeout: 60_000 }, async (context) => {
  const { program, address } = await startServer(context, ["--listen-metrics-urls", "http://127.0.0.1:0,http://127.0.0.1:0"]);
  const [, list = ""] = await program.waitForOutput(/"metrics":"(.*?)"/);
  const listeners = list.split(", ").map((url) => url.replace("http://", ""));
  assert.equal(listeners.length, 2);
  for (const listener of listeners) {
    const [status, text] = await get(listener, "/metrics");
    assert.equal(status, 200);
    assert.match(text, /^etcd_server_has_leader 1$/m);
    for (const probe of ["/health", "/livez", "/readyz"]) assert.equal((await get(listener, probe))[0], 200, probe);
    for (const other of ["/version", "/kv/a", "/v3/kv/range", "/", "/metrics/x"])
      assert.equal((await get(listener, other))[0], 404, other);
    const closed = connect({ port: Number(listener.split(":")[1]), allowHalfOpen: true }).end(
      "GET /livez HTTP/1.1\r\nHost: localhost\r\n\r\n",
    );
    assert.match(String((await once(closed, "data"))[0]), / 200 /, "the client has closed its sending side");
    assert.equal((await get(listener, "/metrics", { host: "evil.example" }))[0], 421);
    assert.equal((await get(listener, "/metrics", { origin: "https://evil.example" }))[0], 403);
    const grpc = await runAt(listener, "get", "a", "--timeout", "2s");
    assert.equal(grpc.code, EXIT.unavailable, "this listener has no gRPC");
  }
  assert.equal((await get(address, "/metrics"))[0], 200);
});

function fetchFingerprint(address: string): Promise<string> {
  return new Promise((resolve, reject) => {
    const [host = "", port = ""] = address.split(":");
    const socket: TLSSocket = connectTls({ host, port: Number(port), rejectUnauthorized: false }, () => {
      resolve(socket.getPeerCertificate().fingerprint256);
      socket.destroy();
    });
    socket.on("error", reject);
  });
}

test(
  "the client port uses TLS for gRPC and HTTP, and rejects clients that lack a required certificate",
  { timeout: 60_000 },
  async (context) => {
    const directory = temporaryDirectory();
    const [cert, key] = [path.join(directory, "cert.pem"), path.join(directory, "key.pem")];
    writeFileSync(cert, CERTIFICATE);
    writeFileSync(key, KEY);
    const { address, program } = await startServer(context, [
      ...["--listen-client-urls", "https://127.0.0.1:0", "--cert-file", cert, "--key-file", key],
      ...["--trusted-ca-file", cert, "--client-cert-auth", "--log-format", "text"],
    ]);
    const clientFlags = ["--cert", cert, "--key", key];
    assert.equal((await runAt(address, "put", "a", "b", "--cacert", cert, ...clientFlags)).code, EXIT.ok);
    assert.equal((await runAt(address, "get", "a", "--insecure-skip-tls-verify", ...clientFlags)).stdout, "a\nb\n");
    assert.equal(
      (await runAt(address.replace("127.0.0.1", "localhost"), "get", "a", "--cacert", cert, ...clientFlags)).stdout,
      "a\nb\n",
    );
    assert.equal(
      (await runAt(address, "get", "a", "--cacert", cert)).code,
      EXIT.unavailable,
      "a client without a certificate is rejected",
    );
    assert.equal(
      (await runAt(address, "get", "a", "--timeout", "2s")).code,
      EXIT.unavailable,
      "a client without TLS is rejected",
    );
    assert.equal(
      (await runAt(`https://${address}`, "get", "a", ...clientFlags)).code,
      EXIT.unavailable,
      "the client does not trust an unknown CA",
    );
    const suggestions = /try, in another terminal:\n {2}\S+ \S+ put (--endpoints https:\/\/\S+ --cacert \S+)/.exec(
      program.stderr,
    );
    assert.ok(suggestions !== null, program.stderr);
  },
);

test("an https metrics URL is served with the server's certificate", { timeout: 60_000 }, async (context) => {
  const directory = temporaryDirectory();
  const [cert, key] = [path.join(directory, "cert.pem"), path.join(directory, "key.pem")];
  writeFileSync(cert, CERTIFICATE);
  writeFileSync(key, KEY);
  const { program } = await startServer(context, [
    ...["--listen-client-urls", "http://127.0.0.1:0", "--listen-metrics-urls", "https://127.0.0.1:0,http://127.0.0.1:0"],
    ...["--cert-file", cert, "--key-file", key],
  ]);
  const [, secure = "", plaintext = ""] = await program.waitForOutput(/"metrics":"https:\/\/(\S+), http:\/\/(\S+?)"/);
  assert.match(await fetchFingerprint(secure), /^[0-9A-F:]+$/);
  assert.equal((await get(plaintext, "/livez"))[0], 200);
});

test("members connect over Unix sockets and fall back to the second of two URLs", { timeout: 60_000 }, async (context) => {
  const cwd = temporaryDirectory();
  const [unused = 0] = await freePorts(1);
  const list = `n1=unix://n1.sock,n2=http://127.0.0.1:${unused},n2=unix://n2.sock`;
  const start = (name: string, advertised: string): CliProcess =>
    new CliProcess(
      context,
      [
        ...["serve", "--name", name, "--listen-client-urls", "http://127.0.0.1:0", "--listen-peer-urls", `unix://${name}.sock`],
        ...["--initial-advertise-peer-urls", advertised, "--initial-cluster", list],
      ],
      { cwd },
    );
  const members = [start("n1", "unix://n1.sock"), start("n2", `http://127.0.0.1:${unused},unix://n2.sock`)];
  await Promise.all(members.map((member) => member.waitForOutput(/ready to serve client requests/)));
  const [, address = ""] = await members[0]!.waitForOutput(/"clients":"http:\/\/([^"]+)"/);
  const response = await fetch(`http://${address}/v3/cluster/member/list`, { method: "POST", body: "{}" });
  const { members: listed } = (await response.json()) as {
    readonly members: readonly { readonly peerURLs: readonly string[] }[];
  };
  const urls = listed.flatMap(({ peerURLs }) => peerURLs);
  assert.deepEqual(urls.toSorted(), [`http://127.0.0.1:${unused}`, "unix://n1.sock", "unix://n2.sock"]);
});

/** Prints the first datagram received on the given socket path. Node.js has no Unix datagram sockets. */
const RECEIVER = `
import socket, sys
receiver = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
receiver.bind(sys.argv[1])
print("bound", flush=True)
print(receiver.recv(4096).decode(), flush=True)
receiver.recv(4096)
`;
const NO_SYSTEMD = ["systemd-notify", "python3"].every((program) => spawnSync(program, ["--version"]).status === 0)
  ? false
  : "systemd-notify or python3 is not installed";

test("the server notifies systemd only once it is ready", { timeout: 60_000, skip: NO_SYSTEMD }, async (context) => {
  const socket = path.join(temporaryDirectory(), "notify");
  const receiver = spawn("python3", ["-c", RECEIVER, socket], { stdio: ["ignore", "pipe", "inherit"] });
  context.after(() => receiver.kill("SIGKILL"));
  const lines = createInterface(receiver.stdout)[Symbol.asyncIterator]();
  assert.equal((await lines.next()).value, "bound");
  const args = ["serve", "--data-dir", "memory:", "--listen-client-urls", "http://127.0.0.1:0"];
  const program = new CliProcess(context, args, { environment: { NOTIFY_SOCKET: socket } });
  assert.equal((await lines.next()).value, "READY=1");
  assert.match(program.stderr, /ready to serve client requests/);
  await program.waitForOutput(/notified systemd of readiness/);
});

const NO_OPENSSL = spawnSync("openssl", ["version"]).error === undefined ? false : "openssl is not installed";

test(
  "SIGHUP reloads certificates, keeping the old ones if the new ones are invalid",
  { timeout: 60_000, skip: NO_OPENSSL },
  async (context) => {
    const directory = temporaryDirectory();
    const [cert, key] = [path.join(directory, "cert.pem"), path.join(directory, "key.pem")];
    writeFileSync(cert, CERTIFICATE);
    writeFileSync(key, KEY);
    const { address, program } = await startServer(context, [
      "--listen-client-urls",
      "https://127.0.0.1:0",
      "--cert-file",
      cert,
      "--key-file",
      key,
    ]);
    const first = await fetchFingerprint(address);
    writeFileSync(cert, "nonsense");
    program.child.kill("SIGHUP");
    await program.waitForOutput(/failed to reload certificates; keeping the current ones/);
    assert.equal(await fetchFingerprint(address), first);
    const generated = spawnSync("openssl", [
      ...["req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-days", "2"],
      ...["-subj", "/CN=second", "-keyout", key, "-out", cert],
    ]);
    assert.equal(generated.status, 0, String(generated.stderr));
    program.child.kill("SIGHUP");
    await program.waitForOutput(/reloaded certificates/);
    assert.notEqual(await fetchFingerprint(address), first);
    program.child.kill("SIGTERM");
    assert.equal(await program.exited, EXIT.ok);
  },
);

test("SIGHUP is a no-op without certificates", { timeout: 60_000 }, async (context) => {
  const { address, program } = await startServer(context);
  program.child.kill("SIGHUP");
  await program.waitForOutput(/no certificates to reload/);
  assert.equal((await runAt(address, "put", "a", "b")).code, EXIT.ok);
});

/** etcd's own three-member Procfile, with different ports. */
const PROCFILE = `
etcd1: etcd --name infra1 --listen-client-urls http://127.0.0.1:CLIENT1 --advertise-client-urls http://127.0.0.1:CLIENT1 --listen-peer-urls http://127.0.0.1:PEER1 --initial-advertise-peer-urls http://127.0.0.1:PEER1 --initial-cluster-token etcd-cluster-1 --initial-cluster 'infra1=http://127.0.0.1:PEER1,infra2=http://127.0.0.1:PEER2,infra3=http://127.0.0.1:PEER3' --initial-cluster-state new --enable-pprof --logger=zap --log-outputs=stderr
etcd2: etcd --name infra2 --listen-client-urls http://127.0.0.1:CLIENT2 --advertise-client-urls http://127.0.0.1:CLIENT2 --listen-peer-urls http://127.0.0.1:PEER2 --initial-advertise-peer-urls http://127.0.0.1:PEER2 --initial-cluster-token etcd-cluster-1 --initial-cluster 'infra1=http://127.0.0.1:PEER1,infra2=http://127.0.0.1:PEER2,infra3=http://127.0.0.1:PEER3' --initial-cluster-state new --enable-pprof --logger=zap --log-outputs=stderr
etcd3: etcd --name infra3 --listen-client-urls http://127.0.0.1:CLIENT3 --advertise-client-urls http://127.0.0.1:CLIENT3 --listen-peer-urls http://127.0.0.1:PEER3 --initial-advertise-peer-urls http://127.0.0.1:PEER3 --initial-cluster-token etcd-cluster-1 --initial-cluster 'infra1=http://127.0.0.1:PEER1,infra2=http://127.0.0.1:PEER2,infra3=http://127.0.0.1:PEER3' --initial-cluster-state new --enable-pprof --logger=zap --log-outputs=stderr
`;

/** @guarantee cli-exit-status */
test(
  "etcd's Procfile starts three members, a stopping leader transfers leadership, and a member restarts with the state existing",
  { timeout: 120_000 },
  async (context) => {
    const directory = temporaryDirectory();
    const ports = await freePorts(6);
    const procfile = PROCFILE.replaceAll(/(CLIENT|PEER)(\d)/g, (_, kind, i) =>
      String(ports[(kind === "PEER" ? 3 : 0) + Number(i) - 1]),
    );
    // A long election timeout lets the test distinguish a leadership transfer from an election.
    const environment = { ETCD_ELECTION_TIMEOUT: "8000", ETCD_HEARTBEAT_INTERVAL: "200" };
    const commandLines = procfile
      .trim()
      .split("\n")
      .map((line) =>
        line
          .replace(/^\w+: etcd /, "")
          .replaceAll("'", "")
          .split(" "),
      );
    const start = (i: number, args: readonly string[] = commandLines[i] ?? []): CliProcess =>
      new CliProcess(context, args, { environment, cwd: directory });
    const members = commandLines.map((_, i) => start(i));
    await Promise.all(members.map((member) => member.waitForOutput(/ready to serve client requests/)));
    assert.deepEqual(readdirSync(directory).toSorted(), ["data-infra1", "data-infra2", "data-infra3"]);
    const endpoints = ports.slice(0, 3).map((port) => `127.0.0.1:${port}`);
    const all = endpoints.join(",");
    const listed = JSON.parse((await runAt(all, "member", "list", "-o", "json")).stdout) as readonly {
      readonly id: string;
      readonly name: string;
      readonly clientUrls: readonly string[];
    }[];
    assert.deepEqual(listed.map(({ name }) => name).toSorted(), ["infra1", "infra2", "infra3"]);
    for (const [i, endpoint] of endpoints.entries()) {
      const own = JSON.parse((await runAt(endpoint, "member", "list", "-o", "json")).stdout) as typeof listed;
      assert.deepEqual(own.find(({ name }) => name === `infra${i + 1}`)?.clientUrls, [`http://${endpoint}`]);
    }
    for (const [i, endpoint] of endpoints.entries()) assert.equal((await runAt(endpoint, "put", `k${i}`, "v")).code, EXIT.ok);
    assert.equal((await runAt(endpoints[2] ?? "", "get", "k", "--prefix", "--keys-only")).stdout, "k0\nk1\nk2\n");
    const health = await runAt(all, "endpoint", "health");
    assert.equal(health.stdout.match(/is healthy/g)?.length, 3);
    // Only members that have published their client URLs are checked. The output lists the others.
    const cluster = await runAt(all, "endpoint", "health", "--cluster");
    const [, silent = ""] = /skipping members .*: (.*)\n/.exec(cluster.stderr) ?? [];
    assert.equal((cluster.stdout.match(/is healthy/g)?.length ?? 0) + silent.split(", ").filter((name) => name !== "").length, 3);

    const statuses = JSON.parse((await runAt(all, "endpoint", "status", "-o", "json")).stdout) as readonly {
      readonly role: string;
    }[];
    const target = statuses.findIndex(({ role }) => role === "leader");

    // The watch resumes on another member where it left off.
    const others = endpoints.filter((_, i) => i !== target);
    const watching = runAt(
      [endpoints[target] ?? "", ...others].join(","),
      "watch",
      "w",
      "--prefix",
      "--rev",
      "1",
      "--count",
      "2",
    );
    await runAt(all, "put", "w1", "before");
    const leader = members[target];
    leader?.child.kill("SIGTERM");
    assert.equal(await leader?.exited, EXIT.ok);
    const after = await runAt(others.join(","), "put", "w2", "after", "--timeout", "6s");
    assert.equal(after.code, EXIT.ok, `there is no leader yet: ${after.stderr}`);
    assert.equal((await watching).stdout, "PUT\nw1\nbefore\nPUT\nw2\nafter\n");

    const existing = (commandLines[target] ?? []).map((word) => (word === "new" ? "existing" : word));
    const restarted = start(target, existing);
    await restarted.waitForOutput(/ready to serve client requests/);
    assert.equal((await runAt(endpoints[target] ?? "", "get", "w2")).stdout, "w2\nafter\n");
  },
);

test("one server joins with --join, another the etcd way, and a removed one exits", { timeout: 90_000 }, async (context) => {
  const directory = temporaryDirectory();
  const ports = await freePorts(6);
  const peers = ["a", "b", "c"].map((name, i) => `${name}=http://127.0.0.1:${ports[2 * i + 1]}`);
  const start = (i: number, ...args: readonly string[]): CliProcess => {
    const name = "abc"[i]!;
    const urls = ["--listen-client-urls", `http://127.0.0.1:${ports[2 * i]}`, "--listen-peer-urls", peers[i]!.slice(2)];
    return new CliProcess(context, ["serve", "--name", name, "--data-dir", path.join(directory, name), ...urls, ...args]);
  };
  const READY = /ready to serve client requests/;
  const first = start(0);
  await first.waitForOutput(READY);
  const second = start(1, "--join", peers[0]!.slice(2));
  const third = start(2, "--initial-cluster-state", "existing", "--initial-cluster", peers.join(","));
  await Promise.all([second.waitForOutput(READY), third.waitForOutput(READY)]);
  const list = async (): Promise<readonly string[]> => {
    const { stdout } = await runAt(`127.0.0.1:${ports[2]}`, "member", "list");
    return stdout.trimEnd().split("\n").slice(1);
  };
  while ((await list()).some((line) => line.includes("learner"))) await setTimeout(50);
  const id = (await list()).find((line) => / a +voter /.test(line))!.slice(0, 16);
  const removed = await runAt(`127.0.0.1:${ports[4]}`, "member", "remove", id);
  assert.equal(removed.code, EXIT.ok);
  assert.equal(await first.exited, EXIT.rejected);
  assert.match(first.stderr, /the member has been permanently removed from the cluster/);
  assert.equal((await list()).length, 2);
});

slowTest(
  "a server resumes joining after a restart, rejoins after losing its data, and leaves on shutdown",
  { timeout: 90_000 },
  async (context) => {
    const directory = temporaryDirectory();
    const ports = await freePorts(6);
    const peers = [0, 1, 2].map((i) => `http://127.0.0.1:${ports[2 * i + 1]}`) as [string, string, string];
    const start = (i: number, ...args: readonly string[]): CliProcess => {
      const urls = ["--listen-client-urls", `http://127.0.0.1:${ports[2 * i]}`, "--listen-peer-urls", peers[i]!];
      return new CliProcess(context, ["serve", "--name", `n${i}`, "--data-dir", path.join(directory, `n${i}`), ...urls, ...args]);
    };
    const stop = async ({ child, exited }: CliProcess, signal: "SIGKILL" | "SIGTERM"): Promise<void> => {
      child.kill(signal);
      await exited;
    };
    const READY = /ready to serve client requests/;
    const first = start(0);
    await first.waitForOutput(READY);
    const unjoined = start(1, "--join", peers[2]);
    await unjoined.waitForOutput(/has not joined its cluster yet/);
    await stop(unjoined, "SIGKILL");
    const second = start(1, "--join", `${peers[2]},${peers[0]}`);
    await second.waitForOutput(READY);
    const rejoinFlags = ["--join", peers[0], "--if-wiped", "replace", "--leave-on-stop"];
    let third = start(2, ...rejoinFlags);
    await third.waitForOutput(READY);
    const list = async (): Promise<readonly string[]> => {
      const { stdout } = await runAt(`127.0.0.1:${ports[0]}`, "member", "list");
      return stdout.trimEnd().split("\n").slice(1);
    };
    while ((await list()).some((line) => line.includes("learner"))) await setTimeout(50);
    const before = await list();
    await stop(third, "SIGKILL");
    rmSync(path.join(directory, "n2"), { recursive: true });
    third = start(2, ...rejoinFlags);
    await third.waitForOutput(READY);
    const after = await list();
    assert.equal(after.filter((line) => / voter /.test(line)).length, 3, after.join("\n"));
    assert.equal(after.filter((line) => before.includes(line)).length, 2, "n2 has a new member ID");
    await stop(third, "SIGTERM");
    assert.equal((await list()).length, 2);
    // The server restarts from the directory of a member that has left, which does not require --join.
    third = start(2, "--if-wiped", "replace", "--leave-on-stop");
    await third.waitForOutput(READY);
    assert.equal((await list()).length, 3);
    while ((await list()).some((line) => line.includes("learner"))) await setTimeout(50);
    // The first server would be no quorum without it.
    await stop(second, "SIGTERM");
    await stop(third, "SIGTERM");
    await third.waitForOutput(/stopped without leaving its cluster/);
    assert.notEqual(third.child.exitCode, 0);
  },
);
