/**
 * The gRPC fields in the head of a request. Each distinct header block is interpreted only once.
 */
import { HeaderName, type HeaderBlock } from "../hpack/header-field.ts";
import { messageHeadOf } from "../http2/message-head.ts";
import { parseTimeout } from "./timeout.ts";

/** The head of a gRPC request. */
export interface RequestHead {
  readonly path: string;
  readonly method: string;
  /** It is true if content-type is application/grpc, with or without a suffix. */
  readonly isGrpc: boolean;
  /** The value of grpc-timeout. It is undefined if there is none, and NaN if it is malformed. */
  readonly timeoutMs: number | undefined;
  /** The value of grpc-encoding, or "identity" if there is none. */
  readonly encoding: string;
}

/** Returns the head of a request. Equal blocks give the same object. */
export function requestHeadOf(block: HeaderBlock): RequestHead {
  if (block.parsed !== undefined) return block.parsed as RequestHead;
  const { path, method } = messageHeadOf(block);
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
 * Tells whether the type is application/grpc, application/grpc+proto or similar. It is false for
 * application/grpc-web.
 */
export function isGrpcContentType(contentType: string): boolean {
  if (!contentType.startsWith("application/grpc")) return false;
  const next = contentType.charCodeAt(16);
  // The type ends here, or "+", ";" or a blank follows.
  return Number.isNaN(next) || next === 0x2b || next === 0x3b || next === 0x20;
}
