/**
 * Tests that certificates from `d-engine cert` secure a real cluster, including during renewal and
 * CA rotation.
 */
import assert from "node:assert/strict";
import { readFileSync, statSync, writeFileSync } from "node:fs";
import path from "node:path";
import { test } from "node:test";
import { EXIT } from "../exit.ts";
import { createCertificate, generatePrivateKey } from "../../host/tls/node-x509.ts";
import { startServer } from "../test/processes.ts";
import { run, type CliResult } from "../test/run-cli.ts";
import { NAMES, SecureCluster } from "../test/secure-cluster.ts";
import { temporaryDirectory } from "../../../test/support/temporary-directory.ts";

/** @guarantee hostile-input */
test(
  "one command secures a cluster, and three steps rotate its CA with no failed call or leader change",
  { timeout: 180_000 },
  async (context) => {
    const directory = temporaryDirectory();
    const certs = (...args: readonly string[]): Promise<CliResult> =>
      run(["cert", ...args, "--dir", path.join(directory, "certs")]);
    const created = await certs("create", ...NAMES.map((name) => `${name}=127.0.0.1`), "app");
    assert.equal(created.code, EXIT.ok, created.stderr);
    const cluster = await SecureCluster.start(context, directory);
    assert.equal((await cluster.call("put", "greeting", "hello")).code, EXIT.ok);
    const unauthenticated = await run([
      "get",
      "greeting",
      "--endpoints",
      cluster.endpoints[0]!,
      "--insecure-skip-tls-verify",
      "--timeout",
      "2s",
    ]);
    assert.equal(unauthenticated.code, EXIT.unavailable, "a client without a certificate is rejected");
    const getTerm = async (): Promise<number> => JSON.parse((await cluster.call("status", "-o", "json")).stdout).term;
    const term = await getTerm();

    let written = 0;
    let isDone = false;
    const writing = (async () => {
      for (; !isDone; written += 1) {
        const put = await cluster.call("put", `k${written}`, "v");
        assert.equal(put.code, EXIT.ok, put.stderr);
      }
    })();
    writing.catch(() => {}); // The error is reported below.
    const steps = ["add", "use", "drop"];
    for (const [i, step] of steps.entries()) {
      const result = await certs("rotate-ca", step);
      assert.equal(result.code, EXIT.ok, result.stderr);
      // Members detect the first step's files automatically. Later steps use a signal.
      if (i > 0) for (const { child } of cluster.servers.programs()) child.kill("SIGHUP");
      await cluster.waitForReloads(i + 1);
    }
    isDone = true;
    await writing;
    assert.ok(written > 3, `${written} writes`);
    assert.equal(await getTerm(), term, "the leader has not changed");

    // After a restart, both the member and its peers present only the new certificates.
    const last = cluster.servers.programs()[2]!;
    await cluster.servers.stop(2, "SIGTERM");
    assert.equal(await last.exited, EXIT.ok);
    await cluster.servers.start(2);
    const health = await cluster.call("endpoint", "health");
    assert.equal(health.code, EXIT.ok, health.stderr);
    for (const { stderr } of cluster.servers.programs())
      assert.doesNotMatch(stderr, /failed to reload certificates|need attention/);
  },
);

test("the log, the status and a metric report a certificate that is about to expire", { timeout: 60_000 }, async (context) => {
  const directory = temporaryDirectory();
  const [cert, key] = [path.join(directory, "cert.pem"), path.join(directory, "key.pem")];
  const privateKey = generatePrivateKey();
  writeFileSync(key, privateKey);
  writeFileSync(cert, createCertificate({ name: "n1", kind: "server", hosts: ["127.0.0.1"], validityMs: 60_000 }, privateKey));
  const { program, address } = await startServer(context, [
    ...["--listen-client-urls", "https://127.0.0.1:0", "--cert-file", cert, "--key-file", key],
    ...["--listen-metrics-urls", "http://127.0.0.1:0", "--log-format", "text"],
  ]);
  await program.waitForOutput(/warn +certificates need attention use=clients reason="certificate expires within two hours"/);
  const [, metrics = ""] = await program.waitForOutput(/metrics +(http:\S+)/);
  const exposition = await (await fetch(`${metrics}/metrics`)).text();
  assert.match(exposition, /^d_engine_certificate_warning\{use="clients"\} 1$/m);
  const expires = Number(/^d_engine_certificate_expiration_timestamp_seconds\{use="clients"\} (\d+)$/m.exec(exposition)?.[1]);
  assert.ok(Math.abs(expires - Date.now() / 1000) < 61);
  const status = await run(["status", "--endpoints", `https://${address}`, "--cacert", cert]);
  assert.match(status.stdout, /warning +certificate for clients: certificate expires within two hours/);
});

test("certificates are created, listed and renewed, and keys stay unchanged and readable only by their owner", async () => {
  const directory = path.join(temporaryDirectory(), "certs");
  const certs = (...args: readonly string[]): Promise<CliResult> => run(["cert", ...args, "--dir", directory]);
  const file = (name: string): string => path.join(directory, name);
  assert.equal((await certs("list")).code, EXIT.negative);
  assert.equal(
    (await certs("create", "n1=https://[fd00::1]:2380,Db-1.example", "w=*.d-engine.svc", "app", "--days", "30")).code,
    EXIT.ok,
  );
  const listed = JSON.parse((await certs("list", "-o", "json")).stdout) as {
    readonly name: string;
    readonly hosts: readonly string[];
  }[];
  assert.deepEqual(
    listed.map(({ name, hosts }) => [name, ...hosts]),
    [
      ["app"],
      ["n1", "fd00::1", "db-1.example", "localhost", "127.0.0.1", "::1"],
      ["w", "*.d-engine.svc", "localhost", "127.0.0.1", "::1"],
    ],
  );
  for (const key of ["root-ca.pem", "n1/key.pem", "app/key.pem"])
    if (process.platform !== "win32") assert.equal(statSync(file(key)).mode & 0o777, 0o600, key);

  const [key, cert] = ["n1/key.pem", "n1/cert.pem"].map((name) => readFileSync(file(name), "utf8"));
  assert.match((await certs("renew")).stderr, /no certificates are due/);
  assert.equal(readFileSync(file("n1/cert.pem"), "utf8"), cert);
  assert.match((await certs("renew", "--all")).stdout, /n1 +server +\d{4}-\d\d-\d\d +fd00::1,db-1\.example/);
  assert.notEqual(readFileSync(file("n1/cert.pem"), "utf8"), cert);
  assert.equal(readFileSync(file("n1/key.pem"), "utf8"), key);

  const rejected: readonly (readonly [args: readonly string[], code: number, message: RegExp])[] = [
    [["create"], EXIT.usage, /specify members and clients/],
    [["create", "n2=10.0.0.1", "n1=10.0.0.1"], EXIT.rejected, /n1 already has a certificate: renew it/],
    [["create", "n2=10.0.0.1", "n2"], EXIT.usage, /duplicate name n2/],
    [["create", "../n2"], EXIT.usage, /expected NAME=HOST/],
    [["create", "n2=a b"], EXIT.usage, /invalid host name or address/],
    [["create", "n2", "--days", "0"], EXIT.usage, /--days must be from 1/],
    [["rotate-ca", "use"], EXIT.rejected, /add one first/],
    [["rotate-ca", "drop"], EXIT.rejected, /cannot drop the only CA/],
    [["rotate-ca", "change"], EXIT.usage, /STEP must be one of add, use, drop/],
  ];
  for (const [args, code, message] of rejected) {
    const result = await certs(...args);
    assert.equal(result.code, code, args.join(" "));
    assert.match(result.stderr, message);
  }
  assert.equal(
    (JSON.parse((await certs("list", "-o", "json")).stdout) as unknown[]).length,
    3,
    "a rejected command creates no certificate",
  );
});

test("a CA file whose line endings became CRLF is still used", async () => {
  const directory = temporaryDirectory();
  const read = (file: string): string => readFileSync(path.join(directory, file), "utf8");
  await run(["cert", "create", "first", "--dir", directory]);
  const trusted = read("first/ca.pem");
  writeFileSync(path.join(directory, "root-ca.pem"), read("root-ca.pem").replaceAll("\n", "\r\n"));
  const { code, stderr } = await run(["cert", "create", "second", "--dir", directory]);
  assert.equal(code, EXIT.ok, stderr);
  assert.equal(read("second/ca.pem").replaceAll("\r", ""), trusted);
});
