/**
 * Parses the gRPC fields in response headers and trailers. Each distinct header block is parsed
 * only once.
 */
import { HeaderName, type HeaderBlock } from "../hpack/header-field.ts";
import { parseMessageHead } from "../http2/message-head.ts";
import { isGrpcContentType } from "./request-head.ts";
import { decodeStatusMessage, RpcError, GrpcStatus, statusFromHttp } from "./status.ts";

/** The parsed headers or trailers of a gRPC response. */
export interface ResponseHead {
  /** The HTTP status, or 0 in trailers. */
  readonly httpStatus: number;
  readonly isGrpc: boolean;
  /** The value of grpc-encoding, or "identity" if absent. */
  readonly encoding: string;
  /** The value of grpc-status: -1 if absent, and UNKNOWN if malformed. */
  readonly status: number;
  readonly message: string;
}

/** Parses headers or trailers. The result is cached on the block. */
export function parseResponseHead(block: HeaderBlock): ResponseHead {
  if (block.parsed !== undefined) return block.parsed as ResponseHead;
  let isGrpc = false;
  let encoding = "identity";
  let status = -1;
  let message = "";
  for (const { kind, value } of block.fields) {
    switch (kind) {
      case HeaderName.contentType:
        isGrpc = isGrpcContentType(value);
        break;
      case HeaderName.grpcEncoding:
        encoding = value;
        break;
      case HeaderName.grpcStatus:
        status = /^[0-9]{1,5}$/.test(value) ? Number(value) : GrpcStatus.UNKNOWN;
        break;
      case HeaderName.grpcMessage:
        message = decodeStatusMessage(value);
        break;
    }
  }
  const head: ResponseHead = { httpStatus: parseMessageHead(block).status, isGrpc, encoding, status, message };
  block.parsed = head;
  return head;
}

/** Returns the error for trailers whose status is not OK. */
export function errorFromHead(head: ResponseHead): RpcError {
  if (head.status > 0) return new RpcError(head.status, head.message);
  if (head.httpStatus !== 0 && head.httpStatus !== 200) {
    return new RpcError(statusFromHttp(head.httpStatus), `unexpected HTTP status ${head.httpStatus} from server`);
  }
  return new RpcError(GrpcStatus.UNKNOWN, "response ended without grpc-status");
}
