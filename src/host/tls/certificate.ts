/**
 * Loads a certificate, its key and its CAs from files or PEM strings. The parts are validated
 * together, so that a half-written file is caught here rather than by a peer.
 */
import type { X509Certificate } from "node:crypto";
import { createPrivateKey, createSecureContext, isIP, parseX509 } from "../node-builtins.ts";
import { allowsPurpose } from "./der.ts";
import { invalidArgument, blameArgument } from "../../errors.ts";
import { parseRevokedSerials } from "./crl.ts";
import { isPem, readPem } from "./node-pem.ts";

/** Maximum length of a certificate chain, so that CAs that sign each other cannot cause an endless walk. */
const CERTIFICATE_CHAIN_LENGTH_MAX = 10;

/** Extended key usages (RFC 5280, 4.2.1.12). A certificate that lists none is valid for both. */
export type CertificatePurpose = "server" | "client";

/** Where each part comes from: a path or PEM. */
export interface CertificateSource {
  /** Name of the enclosing option, such as "peer.tls", for error messages. */
  readonly option: string;
  readonly cert: string | Uint8Array;
  readonly key: string | Uint8Array;
  readonly ca: string | Uint8Array | undefined;
  /** Revocation lists. The certificates in them are rejected even though `ca` signed them. */
  readonly crl?: string | Uint8Array | undefined;
  /** Whether the certificate must chain to `ca`, as is required for members. */
  readonly mustChainToCa: boolean;
  /** "server" for accepting connections, "client" for initiating them. */
  readonly uses: readonly CertificatePurpose[];
  /** The host that the certificate must cover, if any. */
  readonly host: string | undefined;
}

/** The PEM text of each part. */
export interface CertificatePems {
  readonly cert: string;
  readonly key: string;
  readonly ca: string | undefined;
  readonly crl?: string | undefined;
}

/** A validated set of parts and its derived properties. Times are in milliseconds since the Unix epoch. */
export interface Certificate extends CertificatePems {
  readonly validFromMs: number;
  /** The earliest expiry in the chain, whether of the leaf or of a CA. */
  readonly expiresAtMs: number;
  /** Time-independent reasons why others would reject the certificate. Normally empty. */
  readonly problems: readonly string[];
  /** The serial numbers of revoked certificates. */
  readonly revoked: ReadonlySet<string>;
}

export interface LoadedCertificate {
  readonly source: CertificateSource;
  /** The certificate in use, as read from `source`. */
  readonly current: Certificate;
}

/** Reads and validates all parts. Throws INVALID_ARGUMENT naming the invalid part. */
export function readCertificate(source: CertificateSource): Certificate {
  return checkCertificate(readCertificatePems(source), source);
}

/** Reads the parts without validating them. Throws INVALID_ARGUMENT. */
export function readCertificatePems({ option, cert, key, ca, crl }: CertificateSource): CertificatePems {
  return {
    cert: readPem(cert, `${option}.cert`),
    key: readPem(key, `${option}.key`),
    ca: ca === undefined ? undefined : readPem(ca, `${option}.ca`),
    crl: crl === undefined ? undefined : readPem(crl, `${option}.crl`),
  };
}

/** Throws INVALID_ARGUMENT if a part is malformed or does not match the others. */
export function checkCertificate(pems: CertificatePems, source: CertificateSource): Certificate {
  const { option, host, mustChainToCa, uses } = source;
  const [leaf, ...intermediates] = parseCertificates(pems.cert, `${option}.cert`);
  const cas = pems.ca === undefined ? [] : parseCertificates(pems.ca, `${option}.ca`);
  checkKey(leaf!, pems.key, option);
  // Also validate with the TLS library that will use the parts.
  blameArgument(option, () => createSecureContext({ cert: pems.cert, key: pems.key, ca: pems.ca }));
  const revoked =
    pems.crl === undefined ? new Set<string>() : parseRevokedSerials(pems.crl, pems.ca ?? pems.cert, `${option}.crl`);
  const chain = buildChain(leaf!, [...intermediates, ...cas]);
  const root = chain.at(-1)!;
  const isTrusted = cas.some(({ fingerprint256 }) => fingerprint256 === root.fingerprint256) && isSelfSigned(root);
  const validFromMs = Math.max(...chain.map(({ validFrom }) => Date.parse(validFrom)));
  const expiresAtMs = Math.min(...chain.map(({ validTo }) => Date.parse(validTo)));
  if (!Number.isFinite(validFromMs + expiresAtMs)) throw invalidArgument(`${option}.cert`, "cannot parse the validity period");
  return {
    ...pems,
    validFromMs,
    expiresAtMs,
    revoked,
    problems: [
      ...(mustChainToCa && !isTrusted ? [`certificate is not signed by a CA in ${option}.ca`] : []),
      ...uses.filter((use) => !allowsPurpose(leaf!, use)).map((use) => `certificate is not valid for ${use} authentication`),
      ...(host === undefined || coversHost(leaf!, host) ? [] : [`certificate is not valid for host ${host}`]),
    ],
  };
}

/** Returns the reasons why others would reject the certificate at `wallMs`. */
export function certificateProblemsAt({ validFromMs, expiresAtMs, problems }: Certificate, wallMs: number): readonly string[] {
  return [
    ...problems,
    ...(wallMs < validFromMs ? ["certificate is not yet valid"] : []),
    ...(wallMs >= expiresAtMs ? ["certificate has expired"] : []),
  ];
}

/** Parses all certificates in a PEM string, ignoring text between them. At least one is required. */
export function parseCertificates(pem: string, argument: string): readonly X509Certificate[] {
  const blocks = pem.match(/-----BEGIN [A-Z0-9 ]*CERTIFICATE-----[^-]*-----END [A-Z0-9 ]*CERTIFICATE-----/g) ?? [];
  const headerCount = pem.match(/-----BEGIN [A-Z0-9 ]*CERTIFICATE-----/g)?.length ?? 0;
  if (headerCount === 0)
    throw invalidArgument(argument, "no certificate found; expected PEM in ASCII or UTF-8, not DER or UTF-16");
  if (blocks.length < headerCount) throw invalidArgument(argument, "certificate is truncated");
  return blocks.map((block, i) => blameArgument(argument, () => parseX509(block), `cannot parse certificate ${i + 1}`));
}

function checkKey(leaf: X509Certificate, key: string, option: string): void {
  if (!isPem(key))
    throw invalidArgument(`${option}.key`, "cannot parse private key: expected PEM in ASCII or UTF-8, not DER or UTF-16");
  const matches = blameArgument(`${option}.key`, () => leaf.checkPrivateKey(createPrivateKey(key)), "cannot parse private key");
  if (!matches) throw invalidArgument(`${option}.key`, "private key does not match the certificate");
}

/** Starts with the leaf. During CA rotation several issuers may match, and the one that expires last is used. */
function buildChain(leaf: X509Certificate, candidates: readonly X509Certificate[]): readonly X509Certificate[] {
  const chain = [leaf];
  for (let last = leaf; !isSelfSigned(last) && chain.length < CERTIFICATE_CHAIN_LENGTH_MAX; chain.push(last)) {
    const issued = last;
    const issuers = candidates.filter((candidate) => issued.checkIssued(candidate) && issued.verify(candidate.publicKey));
    const [issuer] = issuers.toSorted((a, b) => Date.parse(b.validTo) - Date.parse(a.validTo));
    if (issuer === undefined) break;
    last = issuer;
  }
  return chain;
}

function isSelfSigned(certificate: X509Certificate): boolean {
  return certificate.checkIssued(certificate);
}

function coversHost(certificate: X509Certificate, host: string): boolean {
  return (isIP(host) === 0 ? certificate.checkHost(host.replace(/\.$/, "")) : certificate.checkIP(host)) !== undefined;
}
