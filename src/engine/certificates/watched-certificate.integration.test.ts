/** Tests certificate renewal with real files and a test-controlled clock. */
import assert from "node:assert/strict";
import { mkdirSync, renameSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import path from "node:path";
import { test } from "node:test";
import { createCertificate, generatePrivateKey, type KeyPair } from "../../host/tls/node-x509.ts";
import { EngineError } from "../../errors.ts";
import { readCertificate, type Certificate, type CertificateSource } from "../../host/tls/certificate.ts";
import { WatchedCertificate } from "./watched-certificate.ts";
import { temporaryDirectory } from "../../../test/support/temporary-directory.ts";

const DAY_MS = 86_400_000;

function createCa(name: string): KeyPair {
  const key = generatePrivateKey();
  return { key, cert: createCertificate({ name, kind: "ca", hosts: [], validityMs: 1000 * DAY_MS }, key) };
}

function issueMemberCert(issuer: KeyPair, validityMs: number = 100 * DAY_MS, host = "db-1.test"): KeyPair {
  const key = generatePrivateKey();
  return { key, cert: createCertificate({ name: "db-1", kind: "server", hosts: [host], validityMs }, key, issuer) };
}

/** One member's files and its active certificate. */
class CertificateFiles {
  readonly source: CertificateSource;
  readonly renewed: Certificate[] = [];
  readonly watched: WatchedCertificate;
  readonly #directory: string;

  constructor(first: KeyPair, ca: string) {
    this.#directory = temporaryDirectory();
    const file = (name: string): string => path.join(this.#directory, name);
    this.source = {
      option: "peer.tls",
      cert: file("cert.pem"),
      key: file("key.pem"),
      ca: file("ca.pem"),
      mustChainToCa: true,
      uses: ["server", "client"],
      host: "db-1.test",
    };
    this.write({ ...first, ca });
    const onRenewed = (certificate: Certificate): void => void this.renewed.push(certificate);
    this.watched = new WatchedCertificate({
      use: "members",
      source: this.source,
      current: readCertificate(this.source),
      onRenewed,
    });
  }

  write(texts: { readonly cert?: string; readonly key?: string; readonly ca?: string }): void {
    for (const [name, text] of Object.entries(texts)) writeFileSync(path.join(this.#directory, `${name}.pem`), text);
  }

  remove(name: string): void {
    rmSync(path.join(this.#directory, `${name}.pem`));
  }

  /** Polls the files, as the timer does, until they stop changing. */
  settle(wallMs: number = Date.now()): string | undefined {
    while (this.watched.poll(wallMs) !== "same");
    return this.watched.status(wallMs).warning;
  }
}

test("new certificate files are loaded once two consecutive polls see the same contents", () => {
  const ca = createCa("ca");
  const files = new CertificateFiles(issueMemberCert(ca), ca.cert);
  assert.equal(files.watched.poll(Date.now()), "same");
  const next = issueMemberCert(ca);
  files.write({ cert: next.cert });
  assert.equal(files.watched.poll(Date.now()), "changed");
  files.write({ key: next.key });
  assert.equal(files.watched.poll(Date.now()), "changed", "the key is a second change");
  assert.deepEqual(files.renewed, []);
  assert.equal(files.watched.poll(Date.now()), "renewed");
  assert.deepEqual(
    files.renewed.map(({ cert, key }) => ({ cert, key })),
    [next],
  );
  assert.equal(files.settle(), undefined);
});

/** @guarantee hostile-input */
test("while new certificate files are corrupt or incomplete, the old certificate stays active and the status says why", () => {
  const ca = createCa("ca");
  const first = issueMemberCert(ca);
  const next = issueMemberCert(ca);
  const cases: readonly (readonly [broken: Parameters<CertificateFiles["write"]>[0], reason: RegExp])[] = [
    [{ cert: next.cert }, /peer\.tls\.key: private key does not match the certificate/],
    [{ ...next, cert: next.cert.slice(0, 300) }, /peer\.tls\.cert: certificate is truncated/],
    [{ ...next, cert: "" }, /peer\.tls\.cert: no certificate found/],
    [{ ...next, cert: next.cert.replace(/\n.{20}/, "\nAAAAAAAAAAAAAAAAAAAA") }, /peer\.tls\.cert: cannot parse certificate 1/],
    [{ ...next, key: next.key.slice(0, 100) }, /peer\.tls\.key: cannot parse private key/],
    [{ ...next, ca: ca.cert + ca.cert.slice(0, 200) }, /peer\.tls\.ca: certificate is truncated/],
  ];
  for (const [broken, reason] of cases) {
    const files = new CertificateFiles(first, ca.cert);
    files.write(broken);
    assert.match(files.settle() ?? "", reason);
    assert.throws(
      () => files.watched.reload(Date.now()),
      (error) => EngineError.is(error, "INVALID_ARGUMENT") && reason.test(error.message),
    );
    assert.deepEqual(files.renewed, []);
    files.write({ ...next, ca: ca.cert });
    assert.equal(files.settle(), undefined);
    assert.equal(files.renewed.length, 1);
  }
  const files = new CertificateFiles(first, ca.cert);
  files.remove("key");
  assert.match(files.settle() ?? "", /peer\.tls\.key: not PEM data or a readable file: ENOENT/);
  files.write(next);
  assert.equal(files.settle(), undefined);
  assert.deepEqual(files.renewed.length, 1);
});

/** @guarantee hostile-input */
test("a certificate that peers would reject does not replace one that they accept", () => {
  const [ca, other] = [createCa("ca"), createCa("other")];
  const unacceptable: readonly (readonly [next: KeyPair, reason: RegExp])[] = [
    [issueMemberCert(other), /not signed by a CA in peer\.tls\.ca/],
    [issueMemberCert(ca, DAY_MS, "db-2.test"), /not valid for host db-1\.test/],
    [issueMemberCert(ca, -1000), /certificate has expired/],
  ];
  for (const [next, reason] of unacceptable) {
    const files = new CertificateFiles(issueMemberCert(ca), ca.cert);
    files.write(next);
    assert.match(files.settle() ?? "", reason);
    assert.deepEqual(files.renewed, []);
  }
  // Any certificate may replace an expired one.
  const files = new CertificateFiles(issueMemberCert(ca, 1000), ca.cert);
  files.write(issueMemberCert(ca, 2000));
  files.settle(Date.now() + DAY_MS);
  assert.equal(files.renewed.length, 1);
});

test("a CA can be rotated in three steps, with each step's files arriving in any order", () => {
  const [before, after] = [createCa("before"), createCa("after")];
  const files = new CertificateFiles(issueMemberCert(before), before.cert);
  files.write({ ca: before.cert + after.cert });
  assert.equal(files.settle(), undefined);
  const next = issueMemberCert(after);
  files.write({ ca: after.cert });
  assert.match(files.settle() ?? "", /not signed by a CA in peer\.tls\.ca/, "it is too early to trust only the new CA");
  assert.equal(files.renewed.length, 1);
  files.write(next);
  assert.equal(files.settle(), undefined);
  assert.deepEqual(files.renewed.at(-1)?.ca, after.cert);
});

test("warnings start three weeks before a certificate or its CA expires, or in the last quarter of a short lifetime", () => {
  const ca = createCa("ca");
  const now = Date.now();
  const year = new CertificateFiles(issueMemberCert(ca, 365 * DAY_MS), ca.cert).watched;
  assert.equal(year.status(now + 343 * DAY_MS).warning, undefined);
  assert.match(year.status(now + 345.5 * DAY_MS).warning ?? "", /^certificate expires in 19 days$/);
  assert.match(year.status(now + 364.9 * DAY_MS).warning ?? "", /^certificate expires in 2 hours$/);
  assert.match(year.status(now + 366 * DAY_MS).warning ?? "", /^connections will be rejected: certificate has expired$/);
  const day = new CertificateFiles(issueMemberCert(ca, DAY_MS), ca.cert).watched;
  assert.equal(day.status(now + DAY_MS / 2).warning, undefined);
  assert.match(day.status(now + 0.8 * DAY_MS).warning ?? "", /^certificate expires in 4 hours$/);
  const long = new CertificateFiles(issueMemberCert(ca, 2000 * DAY_MS), ca.cert).watched;
  assert.match(long.status(now + 990.5 * DAY_MS).warning ?? "", /^certificate expires in 9 days$/);
});

test("certificates are reloaded when a directory symlink is swapped, as Kubernetes does with secrets", () => {
  const directory = temporaryDirectory();
  const ca = createCa("ca");
  const put = (version: string, { cert, key }: KeyPair): void => {
    mkdirSync(path.join(directory, version));
    for (const [name, text] of Object.entries({ cert, key, ca: ca.cert }))
      writeFileSync(path.join(directory, version, name), text);
    symlinkSync(version, path.join(directory, "next"));
    renameSync(path.join(directory, "next"), path.join(directory, "data"));
  };
  put("1", issueMemberCert(ca));
  const file = (name: string): string => path.join(directory, "data", name);
  const source = {
    option: "tls",
    cert: file("cert"),
    key: file("key"),
    ca: file("ca"),
    mustChainToCa: false,
    uses: [],
    host: undefined,
  } as const;
  let renewed: Certificate | undefined;
  const onRenewed = (certificate: Certificate): void => void (renewed = certificate);
  const watched = new WatchedCertificate({ use: "clients", source, current: readCertificate(source), onRenewed });
  const next = issueMemberCert(ca);
  put("2", next);
  assert.equal(watched.poll(Date.now()), "changed");
  assert.equal(watched.poll(Date.now()), "renewed");
  assert.equal(renewed?.cert, next.cert);
});
