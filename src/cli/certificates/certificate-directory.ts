/**
 * Manages a cluster's certificate directory for `d-engine certs`:
 *
 *   authority.pem      the CA certificate and key; never leaves this directory
 *   NAME/ca.pem        the CAs that NAME's machine trusts
 *   NAME/cert.pem      NAME's certificate
 *   NAME/key.pem       its private key
 *
 * During CA rotation, authority.pem holds two CAs: the first signs, and both are trusted. Each file
 * is replaced atomically, so an interrupted step can be repeated.
 */
import { randomUUID, X509Certificate } from "node:crypto";
import { existsSync, readdirSync, readFileSync } from "node:fs";
import path from "node:path";
import { EXIT, ExitError } from "../exit.ts";
import { writePem } from "./pem-file.ts";
import { makeCertificate, makeKey, type CertificateRequest, type KeyPair } from "./x509.ts";

/** A certificate in the directory. */
export interface Issued {
  readonly name: string;
  readonly kind: "server" | "client";
  readonly hosts: readonly string[];
  readonly expires: Date;
  readonly lifeMs: number;
  /** Whether the certificate is in the last third of its lifetime. */
  readonly isDue: boolean;
}

const DAY_MS = 86_400_000;
const AUTHORITY_LIFE_MS: number = 3650 * DAY_MS;
const AUTHORITY_FILE = "authority.pem";
/** OID of the extended key usage "TLS Web Server Authentication". */
const SERVER_AUTH = "1.3.6.1.5.5.7.3.1";

/** The certificates in `directory`. Files are created on demand. */
export class CertificateDirectory {
  readonly #directory: string;
  /** The first is the signing CA. */
  #authorities: readonly KeyPair[];

  /** Throws ExitError (refused) if the CA cannot be read. */
  constructor(directory: string) {
    this.#directory = directory;
    this.#authorities = readAuthorities(path.join(directory, AUTHORITY_FILE));
  }

  /** Returns the certificates, sorted by name. */
  list(): readonly Issued[] {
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
  create(request: Pick<Issued, "name" | "kind" | "hosts">, lifeMs: number): void {
    if (this.#authorities.length === 0) this.#saveAuthorities([makeAuthority()]);
    const key = makeKey();
    this.#write(request.name, "key.pem", key);
    this.#issue({ ...request, lifeMs }, key);
  }

  /** Reissues a certificate for the same key, so that the two files match at every point during renewal. */
  renew({ name, kind, hosts }: Pick<Issued, "name" | "kind" | "hosts">, lifeMs: number): void {
    this.#issue({ name, kind, hosts, lifeMs }, readFileSync(path.join(this.#directory, name, "key.pem"), "utf8"));
  }

  /** CA rotation, step 1: adds a second CA, which is trusted everywhere but signs nothing yet. */
  addAuthority(): void {
    if (this.#authorities.length !== 1) throw refused("there are already two CAs: use or drop one first");
    this.#saveAuthorities([...this.#authorities, makeAuthority()]);
    this.#writeTrusted();
  }

  /** CA rotation, step 2: reissues all certificates with the other CA. */
  useAuthority(): void {
    if (this.#authorities.length !== 2) throw refused("there is no second CA to use: add one first");
    const before = this.#authorities;
    this.#authorities = before.toReversed();
    for (const issued of this.list()) this.renew(issued, issued.lifeMs);
    this.#saveAuthorities(this.#authorities);
  }

  /** CA rotation, step 3: stops trusting all but the signing CA. */
  dropAuthority(): void {
    if (this.#authorities.length !== 2) throw refused("cannot drop the only CA");
    this.#saveAuthorities(this.#authorities.slice(0, 1));
    this.#writeTrusted();
  }

  #issue(request: CertificateRequest, key: string): void {
    const { name } = request;
    this.#write(name, "cert.pem", makeCertificate(request, key, this.#authorities[0]));
    this.#write(name, "ca.pem", this.#trusted());
  }

  #trusted(): string {
    return this.#authorities.map(({ cert }) => cert).join("");
  }

  #writeTrusted(): void {
    for (const { name } of this.list()) this.#write(name, "ca.pem", this.#trusted());
  }

  #saveAuthorities(authorities: readonly KeyPair[]): void {
    this.#write("", AUTHORITY_FILE, authorities.map(({ cert, key }) => cert + key).join(""));
    this.#authorities = authorities;
  }

  /** Replaces the file atomically. Key files are readable only by their owner. */
  #write(name: string, file: string, text: string): void {
    writePem(path.join(this.#directory, name, file), text);
  }

  /** Returns undefined if there is no certificate with this name. */
  #read(name: string): Issued | undefined {
    const file = path.join(this.#directory, name, "cert.pem");
    if (!existsSync(file)) return undefined;
    const { keyUsage, subjectAltName = "", validFrom, validTo } = new X509Certificate(readFileSync(file));
    const expires = new Date(validTo);
    const lifeMs = expires.getTime() - Date.parse(validFrom);
    return {
      name,
      kind: keyUsage.includes(SERVER_AUTH) ? "server" : "client",
      hosts: subjectAltName
        .split(", ")
        .flatMap((each) => /^(?:DNS|IP Address):(.+)$/.exec(each)?.[1] ?? [])
        .map(shortHost),
      expires,
      lifeMs,
      isDue: expires.getTime() - Date.now() < lifeMs / 3,
    };
  }
}

function makeAuthority(): KeyPair {
  const key = makeKey();
  // A unique name keeps the two CAs apart during rotation.
  const name = `d-engine CA ${randomUUID().slice(0, 8)}`;
  return { cert: makeCertificate({ name, kind: "authority", hosts: [], lifeMs: AUTHORITY_LIFE_MS }, key), key };
}

/** Returns an empty list if the file does not exist. */
function readAuthorities(file: string): readonly KeyPair[] {
  if (!existsSync(file)) return [];
  const blocks = readFileSync(file, "utf8").match(/-----BEGIN [^-]+-----[^-]+-----END [^-]+-----\n/g) ?? [];
  return Array.from({ length: blocks.length / 2 }, (_, i) => ({ cert: blocks[2 * i]!, key: blocks[2 * i + 1]! }));
}

/** Compresses an IPv6 address, which certificates list in full form. */
function shortHost(host: string): string {
  return host.includes(":") ? new URL(`http://[${host}]`).hostname.slice(1, -1) : host;
}

function refused(message: string): ExitError {
  return new ExitError(EXIT.refused, message);
}
