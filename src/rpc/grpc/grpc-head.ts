/** Parses the gRPC fields of request headers, response headers and trailers. */
import { HeaderName, type HeaderBlock } from "../hpack/header-field.ts";
import { GrpcStatus, RpcError, decodeStatusMessage, errorFromHttpStatus } from "./status.ts";
import { parseTimeout } from "./timeout.ts";
import { parseMessageHead } from "../http2/message-head.ts";

export interface GrpcHead {
  /** Empty in a response. */
  readonly path: string;
  readonly method: string;
  /** 0 in a request and in trailers. */
  readonly httpStatus: number;
  /** Whether content-type is application/grpc, with or without a suffix. */
  readonly isGrpc: boolean;
  /** The value of grpc-timeout: undefined if absent, and NaN if malformed. */
  readonly timeoutMs: number | undefined;
  /** The value of grpc-encoding, or "identity" if absent. */
  readonly encoding: string;
  /** The value of grpc-status: -1 if absent, and UNKNOWN if malformed. */
  readonly status: number;
  /** The value of grpc-message, still percent-encoded. */
  readonly message: string;
}

/** The result is cached on the block, so each distinct block is parsed only once. */
export function parseGrpcHead(block: HeaderBlock): GrpcHead {
  if (block.parsed !== undefined) return block.parsed as GrpcHead;
  const { path = "", method = "", status: httpStatus } = parseMessageHead(block);
  let isGrpc = false;
  let timeoutMs: number | undefined;
  let encoding = "identity";
  let status = -1;
  let message = "";
  for (const { kind, value } of block.fields) {
    if (kind === HeaderName.contentType) isGrpc = isGrpcContentType(value);
    else if (kind === HeaderName.grpcTimeout) timeoutMs = parseTimeout(value) ?? Number.NaN;
    else if (kind === HeaderName.grpcEncoding) encoding = value;
    else if (kind === HeaderName.grpcStatus) status = /^[0-9]{1,5}$/.test(value) ? Number(value) : GrpcStatus.UNKNOWN;
    else if (kind === HeaderName.grpcMessage) message = value;
  }
  const head: GrpcHead = { path, method, httpStatus, isGrpc, timeoutMs, encoding, status, message };
  block.parsed = head;
  return head;
}

/**
 * Returns whether the type is application/grpc, application/grpc+proto or similar, but not
 * application/grpc-web.
 */
export function isGrpcContentType(contentType: string): boolean {
  return /^application\/grpc(?:[+; ]|$)/.test(contentType);
}

/** Returns the error for trailers whose status is not OK. */
export function errorFromHead({ status, message, httpStatus }: GrpcHead): RpcError {
  if (status > 0) return new RpcError(status, decodeStatusMessage(message));
  if (httpStatus !== 0 && httpStatus !== 200) return errorFromHttpStatus(httpStatus);
  return new RpcError(GrpcStatus.UNKNOWN, "response ended without grpc-status");
}
