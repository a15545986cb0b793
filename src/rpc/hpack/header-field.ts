/**
 * Header fields and header blocks. A field is classified and validated only once, when it is first
 * decoded. References to the dynamic table yield the same object, so repeated headers allocate no
 * new strings.
 */

/** Names with special meaning in HTTP/2 or gRPC, as small integers for use in a switch. */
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
  /** HTTP/1.1 connection-specific headers, which RFC 9113, section 8.2.2, forbids. */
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

/** Names of fields whose values are secret. */
export const CREDENTIAL_NAMES: ReadonlySet<string> = new Set([
  "authorization",
  "proxy-authorization",
  "cookie",
  "set-cookie",
  "token",
]);

/** Returns the HeaderName for a lowercase name. */
export function classifyHeaderName(name: string): number {
  return kinds.get(name) ?? (name.charCodeAt(0) === 0x3a ? HeaderName.unknownPseudo : HeaderName.other);
}

/** A header field. Its strings are latin1, one character per byte. */
export interface HeaderField {
  readonly name: string;
  readonly value: string;
  /** A value of HeaderName. */
  readonly kind: number;
  /** False if the name or value contains characters that RFC 9113, section 8.2.1, forbids. */
  readonly valid: boolean;
}

/** Returns the field's size for table and limit accounting (RFC 7541, section 4.1). */
export function headerFieldBytes(name: string, value: string): number {
  return name.length + value.length + 32;
}

/**
 * Returns whether a name is valid: lowercase, with no spaces, control characters or colons, except
 * for a pseudo-header's leading colon (RFC 9113, section 8.2.1).
 */
export function isHeaderNameValid(name: string): boolean {
  return /^:?[!-9;-@[-~]+$/.test(name);
}

/**
 * Returns whether a value is valid: no NUL, CR or LF, and no leading or trailing whitespace (RFC
 * 9113, section 8.2.1).
 */
export function isHeaderValueValid(value: string): boolean {
  return !/^[ \t]|[\0\n\r\u0100-\uffff]|[ \t]$/.test(value);
}

/**
 * The fields of one header block, in order. A decoded block is immutable, and a repeated block
 * yields the same object.
 */
export class HeaderBlock {
  readonly fields: HeaderField[] = [];
  /**
   * The header list size, as defined in RFC 9113, section 6.5.2. Includes fields beyond the limit,
   * which are not in `fields`.
   */
  listBytes = 0;
  /** Whether the list exceeded the decoder's limit. */
  oversized = false;
  /**
   * Cached parse results for HTTP/2 and for the layer above it, so that a repeated block is parsed
   * only once.
   */
  head: unknown = undefined;
  parsed: unknown = undefined;

  /** Returns the first value for the name, or undefined. */
  get(name: string): string | undefined {
    for (const field of this.fields) if (field.name === name) return field.value;
    return undefined;
  }
}
