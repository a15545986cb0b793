/**
 * Parses certificate revocation lists (RFC 5280, 5.1).
 *
 * Node.js can check CRLs itself, but it rejects every certificate once a CRL has expired or if any
 * CA in the chain lacks one. Here, as in etcd, a CRL is only a denylist: it is trusted because it
 * was configured, and applies until the file is replaced.
 */
import { createSecureContext } from "../node-builtins.ts";
import { parseDerValues } from "./der.ts";
import { invalidArgument } from "../../errors.ts";

const INTEGER = 0x02;
const SEQUENCE = 0x30;
const PEM = /-----BEGIN X509 CRL-----([^-]*)-----END X509 CRL-----/g;

/**
 * Returns the serial numbers from all CRLs in `pem`, formatted as in X509Certificate. `ca` holds
 * the issuing CAs. Throws INVALID_ARGUMENT if the input is not a CRL or is truncated.
 */
export function parseRevokedSerials(pem: string, ca: string, argument: string): ReadonlySet<string> {
  const lists = [...pem.matchAll(PEM)].map(([text, body = ""]) => ({ text, der: Buffer.from(body, "base64") }));
  if (lists.length === 0 || lists.length < (pem.match(/-----BEGIN/g)?.length ?? 0))
    throw invalidArgument(argument, "not a certificate revocation list, or truncated");
  try {
    // Let the TLS library validate each CRL; the code below only extracts serial numbers.
    for (const { text } of lists) createSecureContext({ ca, crl: text });
    return new Set(lists.flatMap(({ der }) => readSerials(der)));
  } catch (cause) {
    throw invalidArgument(argument, `cannot parse certificate revocation list: ${(cause as Error).message}`);
  }
}

function readSerials(der: Buffer): readonly string[] {
  const [list] = parseDerValues(der);
  const [tbsCertList] = parseDerValues(list!.body);
  const parts = parseDerValues(tbsCertList!.body);
  // The fields are: optional version, algorithm, issuer, one or two dates, and the revoked
  // certificates, if any.
  const entries = parts.slice(parts[0]!.tag === INTEGER ? 4 : 3).find(({ tag }) => tag === SEQUENCE);
  return entries === undefined ? [] : parseDerValues(entries.body).map(({ body }) => formatSerial(parseDerValues(body)[0]!.body));
}

/** Formats as whole hex bytes without leading zero bytes. For example, 0x00C3 becomes "C3". */
function formatSerial(body: Buffer): string {
  return body
    .toString("hex")
    .toUpperCase()
    .replace(/^(?:00)+(?=..)/, "");
}
