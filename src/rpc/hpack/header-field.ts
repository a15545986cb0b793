/**
 * A header field, and the block of fields in one HEADERS frame. A field is classified and checked
 * only once, when its text is first decoded. If the dynamic table repeats a field, it is the same
 * object, so repeated headers need no new text.
 */

/** The names that HTTP/2 or gRPC treat in a special way, as small numbers for use in a switch. */
export const HeaderName = {
  other: 0,
  method: 1,
  scheme: 2,
  path: 3,
  authority: 4,
  status: 5,
  /** A pseudo-header that is not defined in any of the RFCs implemented here. */
  unknownPseudo: 6,
  contentType: 7,
  te: 8,
  contentLength: 9,
  grpcEncoding: 10,
  grpcTimeout: 11,
  grpcStatus: 12,
  grpcMessage: 13,
  /** Names that HTTP/1.1 uses for a single connection. RFC 9113, section 8.2.2, forbids them. */
  connectionSpecific: 14,
} as const;

const kinds: ReadonlyMap<string, number> = new Map([
  [":method", HeaderName.method],
  [":scheme", HeaderName.scheme],
  [":path", HeaderName.path],
  [":authority", HeaderName.authority],
  [":status", HeaderName.status],
  ["content-type", HeaderName.contentType],
  ["te", HeaderName.te],
  ["content-length", HeaderName.contentLength],
  ["grpc-encoding", HeaderName.grpcEncoding],
  ["grpc-timeout", HeaderName.grpcTimeout],
  ["grpc-status", HeaderName.grpcStatus],
  ["grpc-message", HeaderName.grpcMessage],
  ["connection", HeaderName.connectionSpecific],
  ["keep-alive", HeaderName.connectionSpecific],
  ["proxy-connection", HeaderName.connectionSpecific],
  ["transfer-encoding", HeaderName.connectionSpecific],
  ["upgrade", HeaderName.connectionSpecific],
]);

/** The names of fields whose values are secret. */
export const CREDENTIAL_NAMES: ReadonlySet<string> = new Set([
  "authorization",
  "proxy-authorization",
  "cookie",
  "set-cookie",
  "token",
]);

/** Returns the HeaderName of a name in lower case. */
export function headerNameOf(name: string): number {
  return kinds.get(name) ?? (name.charCodeAt(0) === 0x3a ? HeaderName.unknownPseudo : HeaderName.other);
}

/** A header field. Its texts are latin1, with one character for each byte. */
export class HeaderField {
  readonly name: string;
  readonly value: string;
  /** A value of HeaderName. */
  readonly kind: number;
  /**
   * It is false if the name or the value contains characters that RFC 9113, section 8.2.1,
   * forbids.
   */
  readonly valid: boolean;

  constructor(name: string, value: string, kind: number, valid: boolean) {
    this.name = name;
    this.value = value;
    this.kind = kind;
    this.valid = valid;
  }
}

/** Returns the size with which the field counts in tables and limits (RFC 7541, section 4.1). */
export function headerFieldBytes(name: string, value: string): number {
  return name.length + value.length + 32;
}

/**
 * Tells whether the name may be sent and received. It must be in lower case and have no blanks,
 * control characters or colons, except the first colon of a pseudo-header (RFC 9113, section
 * 8.2.1).
 */
export function isHeaderNameValid(name: string): boolean {
  const length = name.length;
  if (length === 0) return false;
  for (let i = name.charCodeAt(0) === 0x3a ? 1 : 0; i < length; i++) {
    const c = name.charCodeAt(i);
    if (c <= 0x20 || c >= 0x7f || c === 0x3a || (c >= 0x41 && c <= 0x5a)) return false;
  }
  return length > 1 || name !== ":";
}

/**
 * Tells whether the value may be sent and received. It must have no NUL, CR or LF, and no blank at
 * either end (RFC 9113, section 8.2.1).
 */
export function isHeaderValueValid(value: string): boolean {
  const length = value.length;
  if (length === 0) return true;
  const first = value.charCodeAt(0);
  const last = value.charCodeAt(length - 1);
  if (first === 0x20 || first === 0x09 || last === 0x20 || last === 0x09) return false;
  for (let i = 0; i < length; i++) {
    const c = value.charCodeAt(i);
    if (c === 0 || c === 0x0a || c === 0x0d || c > 0xff) return false;
  }
  return true;
}

/**
 * The fields of one header block, in order. A decoded block never changes, and a repeated block is
 * the same object.
 */
export class HeaderBlock {
  readonly fields: HeaderField[] = [];
  /**
   * The size of the list, counted as in RFC 9113, section 6.5.2. Fields beyond the limit are
   * counted here but are not in `fields`.
   */
  listBytes = 0;
  /** It is true if the list was larger than the decoder's limit. */
  oversized = false;
  /**
   * The results of interpreting the fields, for HTTP/2 and for the layer above it. They are stored
   * here so that a repeated block is interpreted only once.
   */
  head: unknown = undefined;
  parsed: unknown = undefined;

  /** Returns the first value of the name, or undefined. */
  get(name: string): string | undefined {
    for (const field of this.fields) if (field.name === name) return field.value;
    return undefined;
  }
}
