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
  parseFields(block, head);
  block.head = head;
  return head;
}

function parseFields(block: HeaderBlock, head: MessageHead): void {
  let regularSeen = false;
  for (const field of block.fields) {
    const { kind, value } = field;
    if (!field.valid) {
      head.violation = "invalid character in header name or value";
      return;
    }
    if (kind >= HeaderName.method && kind <= HeaderName.unknownPseudo) {
      if (regularSeen) head.violation = "pseudo-header after regular header";
      head.hasPseudoHeader = true;
    } else {
      regularSeen = true;
    }
    let repeated = false;
    switch (kind) {
      case HeaderName.method:
        repeated = head.method !== undefined;
        head.method = value;
        break;
      case HeaderName.scheme:
        repeated = head.scheme !== undefined;
        head.scheme = value;
        break;
      case HeaderName.path:
        repeated = head.path !== undefined;
        head.path = value;
        break;
      case HeaderName.authority:
        repeated = head.authority !== undefined;
        head.authority = value;
        break;
      case HeaderName.status:
        repeated = head.status !== 0;
        if (!/^[1-5][0-9][0-9]$/.test(value)) head.violation = "malformed :status";
        else head.status = Number(value);
        break;
      case HeaderName.unknownPseudo:
        head.violation = "unknown pseudo-header";
        break;
      case HeaderName.connectionSpecific:
        head.violation = "connection-specific header";
        break;
      case HeaderName.te:
        if (value !== "trailers") head.violation = "te header with a value other than trailers";
        break;
      case HeaderName.contentLength:
        if (!/^[0-9]{1,15}$/.test(value) || (head.contentLength >= 0 && head.contentLength !== Number(value))) {
          head.violation = "malformed content-length";
        } else {
          head.contentLength = Number(value);
        }
        break;
    }
    if (repeated) head.violation = "duplicate pseudo-header";
    if (head.violation !== "") return;
  }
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
