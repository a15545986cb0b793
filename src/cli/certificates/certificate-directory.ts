/**
 * Manages a cluster's certificate directory for `d-engine cert`:
 *
 *   root-ca.pem      the CA certificate and key; never leaves this directory
 *   NAME/ca.pem        the CAs that NAME's machine trusts
 *   NAME/cert.pem      NAME's certificate
 *   NAME/key.pem       its private key
 *
 * During CA rotation, root-ca.pem holds two CAs: the first signs, and both are trusted. Each file
 * is replaced atomically, so an interrupted step can be repeated.
 */
import { randomUUID, X509Certificate } from "node:crypto";
import { existsSync, readdirSync } from "node:fs";
import path from "node:path";
import { allowsPurpose } from "../../host/tls/der.ts";
import { EXIT, ExitError } from "../exit.ts";
import { writePem } from "./pem-file.ts";
import { createCertificate, generatePrivateKey, type CertificateRequest, type KeyPair } from "../../host/tls/node-x509.ts";
import { readFileSync } from "../../host/files/node-files.ts";
import { DAY_MS } from "../../host/time/time-units.ts";

/** Validity of the CA that `d-engine cert` creates: ten years, because replacing it takes a three-step rotation. */
const CA_VALIDITY_MS = 3650 * DAY_MS;

export interface IssuedCertificate {
  readonly name: string;
  readonly kind: "server" | "client";
  readonly hosts: readonly string[];
  readonly expires: Date;
  readonly validityMs: number;
  /** Whether the certificate is in the last third of its lifetime. */
  readonly isRenewalDue: boolean;
}

export type CertificateSubject = Pick<IssuedCertificate, "name" | "kind" | "hosts">;

const CA_FILE = "root-ca.pem";

/** The certificates in `directory`. Files are created on demand. */
export class CertificateDirectory {
  readonly #directory: string;
  /** The first is the signing CA. */
  #cas: readonly KeyPair[];

  /** Throws ExitError (EXIT.rejected) if the CA cannot be read. */
  constructor(directory: string) {
    this.#directory = directory;
    this.#cas = readCas(path.join(directory, CA_FILE));
  }

  /** Returns the certificates, sorted by name. */
  list(): readonly IssuedCertificate[] {
    if (!existsSync(this.#directory)) return [];
    return readdirSync(this.#directory, { withFileTypes: true })
      .filter((entry) => entry.isDirectory())
      .map(({ name }) => name)
      .toSorted()
      .flatMap((name) => this.#read(name) ?? []);
  }

  has(name: string): boolean {
    return this.#read(name) !== undefined;
  }

  /** Issues a certificate with a new key, first creating the CA if there is none. */
  create(request: CertificateSubject, validityMs: number): void {
    if (this.#cas.length === 0) this.#saveCas([createCa()]);
    const key = generatePrivateKey();
    this.#write(request.name, "key.pem", key);
    this.#issue({ ...request, validityMs }, key);
  }

  /** Reissues a certificate for the same key, so that the two files match at every point during renewal. */
  renew({ name, kind, hosts }: CertificateSubject, validityMs: number): void {
    this.#issue({ name, kind, hosts, validityMs }, readFileSync(path.join(this.#directory, name, "key.pem"), "utf8"));
  }

  /** CA rotation, step 1: adds a second CA, which is trusted everywhere but signs nothing yet. */
  addCa(): void {
    if (this.#cas.length !== 1) throw new ExitError(EXIT.rejected, "there are already two CAs: use or drop one first");
    this.#saveCas([...this.#cas, createCa()]);
    this.#writeTrustBundles();
  }

  /** CA rotation, step 2: reissues all certificates with the other CA. */
  switchCa(): void {
    if (this.#cas.length !== 2) throw new ExitError(EXIT.rejected, "there is no second CA to use: add one first");
    this.#cas = this.#cas.toReversed();
    for (const issued of this.list()) this.renew(issued, issued.validityMs);
    this.#saveCas(this.#cas);
  }

  /** CA rotation, step 3: stops trusting all but the signing CA. */
  dropCa(): void {
    if (this.#cas.length !== 2) throw new ExitError(EXIT.rejected, "cannot drop the only CA");
    this.#saveCas(this.#cas.slice(0, 1));
    this.#writeTrustBundles();
  }

  #issue(request: CertificateRequest, key: string): void {
    this.#write(request.name, "cert.pem", createCertificate(request, key, this.#cas[0]));
    this.#writeTrustBundles([request]);
  }

  #writeTrustBundles(subjects: readonly { readonly name: string }[] = this.list()): void {
    for (const { name } of subjects) this.#write(name, "ca.pem", this.#cas.map(({ cert }) => cert).join(""));
  }

  #saveCas(cas: readonly KeyPair[]): void {
    this.#write("", CA_FILE, cas.map(({ cert, key }) => cert + key).join(""));
    this.#cas = cas;
  }

  /** Replaces the file atomically. Key files are readable only by their owner. */
  #write(name: string, file: string, text: string): void {
    writePem(path.join(this.#directory, name, file), text);
  }

  /** Returns undefined if there is no certificate with this name. */
  #read(name: string): IssuedCertificate | undefined {
    const file = path.join(this.#directory, name, "cert.pem");
    if (!existsSync(file)) return undefined;
    const certificate = new X509Certificate(readFileSync(file));
    const { subjectAltName = "", validFrom, validTo } = certificate;
    const expires = new Date(validTo);
    const validityMs = expires.getTime() - Date.parse(validFrom);
    return {
      name,
      kind: allowsPurpose(certificate, "server") ? "server" : "client",
      hosts: subjectAltName
        .split(", ")
        .flatMap((altName) => /^(?:DNS|IP Address):(.+)$/.exec(altName)?.[1] ?? [])
        .map(normalizeHost),
      expires,
      validityMs,
      isRenewalDue: expires.getTime() - Date.now() < validityMs / 3,
    };
  }
}

function createCa(): KeyPair {
  const key = generatePrivateKey();
  // A unique name keeps the two CAs apart during rotation.
  const name = `d-engine CA ${randomUUID().slice(0, 8)}`;
  return { cert: createCertificate({ name, kind: "ca", hosts: [], validityMs: CA_VALIDITY_MS }, key), key };
}

/** Returns an empty list if the file does not exist. */
function readCas(file: string): readonly KeyPair[] {
  if (!existsSync(file)) return [];
  const blocks = readFileSync(file, "utf8").match(/-----BEGIN [^-]+-----[^-]+-----END [^-]+-----\r?\n/g) ?? [];
  return Array.from({ length: blocks.length / 2 }, (_, i) => ({ cert: blocks[2 * i]!, key: blocks[2 * i + 1]! }));
}

/** Compresses an IPv6 address, which certificates list in full form. */
function normalizeHost(host: string): string {
  return host.includes(":") ? new URL(`http://[${host}]`).hostname.slice(1, -1) : host;
}
