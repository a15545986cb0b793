/**
 * Parses and validates a request, response or trailer header block at the HTTP/2 level (RFC 9113,
 * sections 8.1 to 8.3). Each distinct block is parsed only once.
 */
import { HeaderName, type HeaderBlock } from "../hpack/header-field.ts";

/** The pseudo-headers of a block, and the other fields that HTTP/2 itself uses. */
export interface MessageHead {
  /** Why the block is malformed, or an empty string. */
  violation: string;
  method: string | undefined;
  scheme: string | undefined;
  path: string | undefined;
  authority: string | undefined;
  /** The status, or 0 if absent. */
  status: number;
  /** The value of content-length, or -1 if absent. */
  contentLength: number;
  /** Whether the block has any pseudo-header. Trailers must have none. */
  hasPseudoHeader: boolean;
}

/** Parses a block. The result is cached on the block. */
export function parseMessageHead(block: HeaderBlock): MessageHead {
  if (block.head !== undefined) return block.head as MessageHead;
  const head: MessageHead = {
    violation: "",
    method: undefined,
    scheme: undefined,
    path: undefined,
    authority: undefined,
    status: 0,
    contentLength: -1,
    hasPseudoHeader: false,
  };
  head.violation = parseFields(block, head);
  block.head = head;
  return head;
}

/** Returns the first violation, or an empty string. */
function parseFields(block: HeaderBlock, head: MessageHead): string {
  let regularSeen = false;
  /** A bit for each kind of pseudo-header. */
  let pseudoSeen = 0;
  for (const { kind, value, valid } of block.fields) {
    if (!valid) return "invalid character in header name or value";
    if (kind >= HeaderName.method && kind <= HeaderName.status) {
      if ((pseudoSeen & (1 << kind)) !== 0) return "duplicate pseudo-header";
      pseudoSeen |= 1 << kind;
      head.hasPseudoHeader = true;
      if (kind === HeaderName.method) head.method = value;
      else if (kind === HeaderName.scheme) head.scheme = value;
      else if (kind === HeaderName.path) head.path = value;
      else if (kind === HeaderName.authority) head.authority = value;
      else if (/^[1-5][0-9][0-9]$/.test(value)) head.status = Number(value);
      else return "malformed :status";
      if (regularSeen) return "pseudo-header after regular header";
      continue;
    }
    regularSeen = true;
    if (kind === HeaderName.unknownPseudo) return "unknown pseudo-header";
    if (kind === HeaderName.connectionSpecific) return "connection-specific header";
    if (kind === HeaderName.te && value !== "trailers") return "te header with a value other than trailers";
    if (kind !== HeaderName.contentLength) continue;
    if (!/^[0-9]{1,15}$/.test(value) || (head.contentLength >= 0 && head.contentLength !== Number(value)))
      return "malformed content-length";
    head.contentLength = Number(value);
  }
  return "";
}

/**
 * Returns why the headers are invalid for a request, or an empty string. CONNECT is not supported,
 * so every request needs a method, scheme and path.
 */
export function validateRequestHead(head: MessageHead): string {
  if (head.violation !== "") return head.violation;
  if (head.status !== 0) return ":status in request";
  if (head.method === undefined || head.scheme === undefined || head.path === undefined || head.path === "") {
    return "request is missing :method, :scheme or :path";
  }
  return "";
}

/** Returns why the headers are invalid for a response, or an empty string. */
export function validateResponseHead(head: MessageHead): string {
  if (head.violation !== "") return head.violation;
  if (head.status === 0) return "response is missing :status";
  if (head.method !== undefined || head.scheme !== undefined || head.path !== undefined || head.authority !== undefined) {
    return "request pseudo-header in response";
  }
  return "";
}

/** Returns why the headers are invalid as trailers, or an empty string. */
export function validateTrailers(head: MessageHead): string {
  return head.violation !== "" ? head.violation : head.hasPseudoHeader ? "pseudo-header in trailers" : "";
}
