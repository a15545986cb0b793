/** Parses the gRPC fields in request headers. Each distinct header block is parsed only once. */
import { HeaderName, type HeaderBlock } from "../hpack/header-field.ts";
import { parseMessageHead } from "../http2/message-head.ts";
import { parseTimeout } from "./timeout.ts";

/** The parsed headers of a gRPC request. */
export interface RequestHead {
  readonly path: string;
  readonly method: string;
  /** Whether content-type is application/grpc, with or without a suffix. */
  readonly isGrpc: boolean;
  /** The value of grpc-timeout: undefined if absent, and NaN if malformed. */
  readonly timeoutMs: number | undefined;
  /** The value of grpc-encoding, or "identity" if absent. */
  readonly encoding: string;
}

/** Parses a request's headers. The result is cached on the block. */
export function parseRequestHead(block: HeaderBlock): RequestHead {
  if (block.parsed !== undefined) return block.parsed as RequestHead;
  const { path, method } = parseMessageHead(block);
  let isGrpc = false;
  let timeoutMs: number | undefined;
  let encoding = "identity";
  for (const { kind, value } of block.fields) {
    switch (kind) {
      case HeaderName.contentType:
        isGrpc = isGrpcContentType(value);
        break;
      case HeaderName.grpcTimeout:
        timeoutMs = parseTimeout(value) ?? Number.NaN;
        break;
      case HeaderName.grpcEncoding:
        encoding = value;
        break;
    }
  }
  const head: RequestHead = { path: path ?? "", method: method ?? "", isGrpc, timeoutMs, encoding };
  block.parsed = head;
  return head;
}

/**
 * Returns whether the type is application/grpc, application/grpc+proto or similar, but not
 * application/grpc-web.
 */
export function isGrpcContentType(contentType: string): boolean {
  if (!contentType.startsWith("application/grpc")) return false;
  const next = contentType.charCodeAt(16);
  // The type ends here, or is followed by "+", ";" or a space.
  return Number.isNaN(next) || next === 0x2b || next === 0x3b || next === 0x20;
}
