/** Reads certificates, keys and revocation lists that are given as PEM or as a path. */
import { statSync } from "node:fs";
import { invalidArgument, messageOf } from "../../errors.ts";
import { readFileSync } from "../files/node-files.ts";

/** Maximum size of a certificate, key or revocation list file. It fits any CA bundle. */
const PEM_FILE_BYTES_MAX = 4 << 20;
/** The first byte of a DER file. */
const DER_SEQUENCE = 0x30;

/** Returns whether a string is PEM rather than a path. */
export function isPem(text: string): boolean {
  return text.includes("-----BEGIN");
}

/** Returns PEM unchanged, or reads the file at the given path. */
export function readPem(source: string | Uint8Array, argument: string): string {
  if (typeof source !== "string" && !(source instanceof Uint8Array))
    throw invalidArgument(argument, "must be a file path or PEM data");
  const text = typeof source === "string" ? source : Buffer.from(source).toString("utf8");
  if (typeof source !== "string" || isPem(text)) return text;
  try {
    const stats = statSync(text);
    if (stats.size > PEM_FILE_BYTES_MAX) throw new RangeError(`${text} is larger than ${PEM_FILE_BYTES_MAX >> 20} MiB`);
    const bytes = readFileSync(text);
    return argument.endsWith(".crl") ? crlToPem(bytes) : bytes.toString("utf8");
  } catch (cause) {
    // A system error quotes the path, which may be the key itself in another encoding.
    const reason = (argument.endsWith("key") ? (cause as NodeJS.ErrnoException).code : undefined) ?? messageOf(cause);
    throw invalidArgument(argument, `not PEM data or a readable file: ${reason}`);
  }
}

/** Returns a CRL as PEM, converting from DER if necessary. */
export function crlToPem(bytes: Buffer): string {
  if (bytes[0] !== DER_SEQUENCE) return bytes.toString("utf8");
  return `-----BEGIN X509 CRL-----\n${bytes.toString("base64").replace(/(.{64})(?=.)/g, "$1\n")}\n-----END X509 CRL-----\n`;
}
