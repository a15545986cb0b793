/**
 * A directory with the certificates of one cluster, for `d-engine certs`:
 *
 *   authority.pem      the certificate and the key of the authority. It stays in this directory
 *   NAME/ca.pem        the authorities that the machine of NAME trusts
 *   NAME/cert.pem      the certificate of NAME
 *   NAME/key.pem       the key of that certificate
 *
 * While the authority is replaced, authority.pem holds two. The first one signs, and both are
 * trusted. Each file is replaced as a whole. So a step that was interrupted can be repeated.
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
  /** Says whether the certificate is in the last third of its life. */
  readonly isDue: boolean;
}

const DAY_MS = 86_400_000;
const AUTHORITY_LIFE_MS: number = 3650 * DAY_MS;
const AUTHORITY_FILE = "authority.pem";
/** The use "TLS Web Server Authentication". */
const SERVER_AUTH = "1.3.6.1.5.5.7.3.1";

/** The certificates in `directory`. Nothing is made before it is needed. */
export class CertificateDirectory {
  readonly #directory: string;
  /** The first one signs. */
  #authorities: readonly KeyPair[];

  /** Throws ExitError (refused) if the authority cannot be read. */
  constructor(directory: string) {
    this.#directory = directory;
    this.#authorities = readAuthorities(path.join(directory, AUTHORITY_FILE));
  }

  /** Returns the certificates in the order of their names. */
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

  /** Makes a certificate with a new key. If there is no authority yet, it is made too. */
  create(request: Pick<Issued, "name" | "kind" | "hosts">, lifeMs: number): void {
    if (this.#authorities.length === 0) this.#saveAuthorities([makeAuthority()]);
    const key = makeKey();
    this.#write(request.name, "key.pem", key);
    this.#issue({ ...request, lifeMs }, key);
  }

  /**
   * Makes a new certificate for the same key. So certificate and key fit each other at every
   * moment of a renewal.
   */
  renew({ name, kind, hosts }: Pick<Issued, "name" | "kind" | "hosts">, lifeMs: number): void {
    this.#issue({ name, kind, hosts, lifeMs }, readFileSync(path.join(this.#directory, name, "key.pem"), "utf8"));
  }

  /**
   * The first step of replacing the authority. It adds a second one, which everybody trusts and
   * which signs nothing yet.
   */
  addAuthority(): void {
    if (this.#authorities.length !== 1) throw refused("there are two authorities already: use or drop one");
    this.#saveAuthorities([...this.#authorities, makeAuthority()]);
    this.#writeTrusted();
  }

  /** The second step. The other authority signs all certificates again. */
  useAuthority(): void {
    if (this.#authorities.length !== 2) throw refused("there is no second authority to use: add one first");
    const before = this.#authorities;
    this.#authorities = before.toReversed();
    for (const issued of this.list()) this.renew(issued, issued.lifeMs);
    this.#saveAuthorities(this.#authorities);
  }

  /** The last step. Only the authority that signs is still trusted. */
  dropAuthority(): void {
    if (this.#authorities.length !== 2) throw refused("there is one authority, and it is in use");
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

  /** Replaces the file as a whole. Only its owner can read a key. */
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
  // Each authority has its own name, so that nobody confuses the two while one replaces the other.
  const name = `d-engine authority ${randomUUID().slice(0, 8)}`;
  return { cert: makeCertificate({ name, kind: "authority", hosts: [], lifeMs: AUTHORITY_LIFE_MS }, key), key };
}

/** Returns no authorities if there is no such file. */
function readAuthorities(file: string): readonly KeyPair[] {
  if (!existsSync(file)) return [];
  const blocks = readFileSync(file, "utf8").match(/-----BEGIN [^-]+-----[^-]+-----END [^-]+-----\n/g) ?? [];
  return Array.from({ length: blocks.length / 2 }, (_, i) => ({ cert: blocks[2 * i]!, key: blocks[2 * i + 1]! }));
}

/** Certificates have IPv6 addresses in their full form. This returns the short form. */
function shortHost(host: string): string {
  return host.includes(":") ? new URL(`http://[${host}]`).hostname.slice(1, -1) : host;
}

function refused(message: string): ExitError {
  return new ExitError(EXIT.refused, message);
}
