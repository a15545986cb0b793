/**
 * Parses the DER fields of certificates and revocation lists that the runtime does not expose. The ASN.1 library would
 * take 120 ms to load on the node's thread during a handshake, and blocks ten times as long on a large revocation list.
 */

interface DerValue {
  readonly tag: number;
  readonly body: Buffer;
}

/** Splits concatenated DER values. Throws RangeError if one is truncated. */
export function parseDerValues(der: Buffer): readonly DerValue[] {
  const values: DerValue[] = [];
  for (let offset = 0; offset < der.length;) {
    const tag = der.readUInt8(offset);
    const firstLengthByte = der.readUInt8(offset + 1);
    const lengthBytes = firstLengthByte < 0x80 ? 0 : firstLengthByte - 0x80;
    const length = lengthBytes === 0 ? firstLengthByte : der.readUIntBE(offset + 2, lengthBytes);
    const start = offset + 2 + lengthBytes;
    if (firstLengthByte === 0x80 || start + length > der.length) throw new RangeError("DER value is truncated");
    values.push({ tag, body: der.subarray(start, start + length) });
    offset = start + length;
  }
  return values;
}

const EXTENSIONS_TAG = 0xa3;
/** The encoded object identifiers of RFC 5280, section 4.2.1.12. */
const EXTENDED_KEY_USAGE = "551d25";
const PURPOSES = { server: "2b06010505070301", client: "2b06010505070302", any: "551d2500" } as const;

/**
 * Returns whether a certificate's extended key usages allow the purpose. Without any, it has all purposes.
 * X509Certificate.keyUsage would not do, because in Deno it lists the basic key usages instead.
 */
export function allowsPurpose({ raw }: { readonly raw: Buffer }, purpose: "server" | "client"): boolean {
  const inside = (value: DerValue | undefined): readonly DerValue[] => (value === undefined ? [] : parseDerValues(value.body));
  try {
    const fields = inside(inside(parseDerValues(raw)[0])[0]);
    const extensions = inside(inside(fields.find(({ tag }) => tag === EXTENSIONS_TAG))[0]).map(inside);
    const extension = extensions.find(([id]) => id?.body.toString("hex") === EXTENDED_KEY_USAGE);
    if (extension === undefined) return true;
    const usages = inside(inside(extension.at(-1))[0]).map(({ body }) => body.toString("hex"));
    return usages.includes(PURPOSES[purpose]) || usages.includes(PURPOSES.any);
  } catch {
    return false; // Not DER, which a TLS library may tolerate.
  }
}
