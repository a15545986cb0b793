/**
 * Tests that certificates from `d-engine certs` secure a real cluster, including during renewal and
 * CA rotation.
 */
import assert from "node:assert/strict";
import { readFileSync, statSync, writeFileSync } from "node:fs";
import path from "node:path";
import { test } from "node:test";
import { EXIT } from "../exit.ts";
import { makeCertificate, makeKey } from "../certificates/x509.ts";
import { startServer, temporaryDirectory } from "../test/processes.ts";
import { run, type Ran } from "../test/world.ts";
import { NAMES, SecureCluster } from "../test/secure-cluster.ts";

test(
  "one command secures a cluster, and three steps rotate its CA with no failed call or leader change",
  { timeout: 180_000 },
  async (context) => {
    const directory = temporaryDirectory(context);
    const certs = (...args: readonly string[]): Promise<Ran> => run(["certs", ...args, "--dir", path.join(directory, "certs")]);
    const made = await certs("create", ...NAMES.map((name) => `${name}=127.0.0.1`), "app");
    assert.equal(made.code, EXIT.done, made.stderr);
    const cluster = await SecureCluster.start(context, directory);
    assert.equal((await cluster.call("put", "greeting", "hello")).code, EXIT.done);
    const stranger = await run([
      "get",
      "greeting",
      "--endpoints",
      cluster.endpoints[0]!,
      "--insecure-skip-tls-verify",
      "--timeout",
      "2s",
    ]);
    assert.equal(stranger.code, EXIT.unavailable, "a client without a certificate is rejected");
    const termOf = async (): Promise<number> => JSON.parse((await cluster.call("status", "-o", "json")).stdout).term;
    const term = await termOf();

    let written = 0;
    let isOver = false;
    const writing = (async () => {
      for (; !isOver; written += 1) {
        // oxlint-disable-next-line no-await-in-loop -- each has its own connection
        const put = await cluster.call("put", `k${written}`, "v");
        assert.equal(put.code, EXIT.done, put.stderr);
      }
    })();
    writing.catch(() => {}); // The error is reported below.
    const steps = ["add", "use", "drop"];
    for (const [i, step] of steps.entries()) {
      const done = await certs("authority", step);
      assert.equal(done.code, EXIT.done, done.stderr);
      // Members detect the first step's files automatically. Later steps use a signal.
      if (i > 0) for (const { child } of cluster.servers.programs()) child.kill("SIGHUP");
      await cluster.renewed(i + 1);
    }
    isOver = true;
    await writing;
    assert.ok(written > 3, `${written} writes`);
    assert.equal(await termOf(), term, "the leader has not changed");

    // After a restart, both the member and its peers present only the new certificates.
    const last = cluster.servers.programs()[2]!;
    await cluster.servers.stop(2, "SIGTERM");
    assert.equal(await last.ended, EXIT.done);
    await cluster.servers.start(2);
    const health = await cluster.call("endpoint", "health");
    assert.equal(health.code, EXIT.done, health.stderr);
    for (const { stderr } of cluster.servers.programs()) assert.doesNotMatch(stderr, /certificates stay|need attention/);
  },
);

test("the log, the status and a metric report a certificate that is about to expire", { timeout: 60_000 }, async (context) => {
  const directory = temporaryDirectory(context);
  const [cert, key] = [path.join(directory, "cert.pem"), path.join(directory, "key.pem")];
  const own = makeKey();
  writeFileSync(key, own);
  writeFileSync(cert, makeCertificate({ name: "n1", kind: "server", hosts: ["127.0.0.1"], lifeMs: 60_000 }, own));
  const { program, address } = await startServer(context, [
    ...["--listen-client-urls", "https://127.0.0.1:0", "--cert-file", cert, "--key-file", key],
    ...["--listen-metrics-urls", "http://127.0.0.1:0", "--log-format", "text"],
  ]);
  await program.said(/warn +certificates need attention use=clients reason="it expires within two hours"/);
  const [, metrics = ""] = await program.said(/metrics +(http:\S+)/);
  const told = await (await fetch(`${metrics}/metrics`)).text();
  assert.match(told, /^d_engine_certificate_warning\{use="clients"\} 1$/m);
  const expires = Number(/^d_engine_certificate_expiration_timestamp_seconds\{use="clients"\} (\d+)$/m.exec(told)?.[1]);
  assert.ok(Math.abs(expires - Date.now() / 1000) < 61);
  const status = await run(["status", "--endpoints", `https://${address}`, "--cacert", cert]);
  assert.match(status.stdout, /warning +certificate for clients: it expires within two hours/);
});

test("certificates are created, listed and renewed, and keys stay unchanged and readable only by their owner", async (context) => {
  const directory = path.join(temporaryDirectory(context), "certs");
  const certs = (...args: readonly string[]): Promise<Ran> => run(["certs", ...args, "--dir", directory]);
  const file = (name: string): string => path.join(directory, name);
  assert.equal((await certs("list")).code, EXIT.no);
  assert.equal(
    (await certs("create", "n1=https://[fd00::1]:2380,Db-1.example", "w=*.d-engine.svc", "app", "--days", "30")).code,
    EXIT.done,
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
  for (const key of ["authority.pem", "n1/key.pem", "app/key.pem"])
    if (process.platform !== "win32") assert.equal(statSync(file(key)).mode & 0o777, 0o600, key);

  const [key, cert] = ["n1/key.pem", "n1/cert.pem"].map((each) => readFileSync(file(each), "utf8"));
  assert.match((await certs("renew")).stderr, /no certificate is due/);
  assert.equal(readFileSync(file("n1/cert.pem"), "utf8"), cert);
  assert.match((await certs("renew", "--all")).stdout, /n1 +server +\d{4}-\d\d-\d\d +fd00::1,db-1\.example/);
  assert.notEqual(readFileSync(file("n1/cert.pem"), "utf8"), cert);
  assert.equal(readFileSync(file("n1/key.pem"), "utf8"), key);

  const refused: readonly (readonly [args: readonly string[], code: number, said: RegExp])[] = [
    [["create"], EXIT.usage, /name members and clients/],
    [["create", "n2=10.0.0.1", "n1=10.0.0.1"], EXIT.refused, /n1 has a certificate: renew it/],
    [["create", "n2=10.0.0.1", "n2"], EXIT.usage, /n2 is named twice/],
    [["create", "../n2"], EXIT.usage, /neither NAME=HOST/],
    [["create", "n2=a b"], EXIT.usage, /neither a host's name nor an address/],
    [["create", "n2", "--days", "0"], EXIT.usage, /--days must be from 1/],
    [["authority", "use"], EXIT.refused, /add one first/],
    [["authority", "drop"], EXIT.refused, /there is one authority/],
    [["authority", "change"], EXIT.usage, /STEP must be one of add, use, drop/],
  ];
  for (const [args, code, said] of refused) {
    const ran = await certs(...args);
    assert.equal(ran.code, code, args.join(" "));
    assert.match(ran.stderr, said);
  }
  assert.equal(
    (JSON.parse((await certs("list", "-o", "json")).stdout) as unknown[]).length,
    3,
    "a rejected command creates no certificate",
  );
});
