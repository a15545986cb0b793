/** Tests gRPC's small encodings: timeouts, status messages, headers, and the statuses for resets. */
import assert from "node:assert/strict";
import { test } from "node:test";
import * as fc from "fast-check";
import { HeaderBlock, classifyHeaderName } from "../hpack/header-field.ts";
import { Http2ErrorCode } from "../http2/protocol.ts";
import { decodeStatusMessage, encodeStatusMessage, errorFromReset, RpcError, GrpcStatus, errorFromHttpStatus } from "./status.ts";
import { formatTimeout, parseTimeout } from "./timeout.ts";
import { statusFields, GRPC_STATUS_ENCODED_LENGTH_MAX } from "./status-fields.ts";
import { isGrpcContentType, parseGrpcHead, errorFromHead } from "./grpc-head.ts";

function block(...fields: [string, string][]): HeaderBlock {
  const headerBlock = new HeaderBlock();
  for (const [name, value] of fields) headerBlock.fields.push({ name, value, kind: classifyHeaderName(name), valid: true });
  return headerBlock;
}

test("timeouts are parsed in every unit, and invalid ones are rejected", () => {
  for (const [text, ms] of [
    ["1H", 3_600_000],
    ["2M", 120_000],
    ["3S", 3000],
    ["4m", 4],
    ["5u", 0.005],
    ["6n", 0.000006],
    ["99999999H", 359_999_996_400_000],
    ["0m", 0],
  ] as const) {
    assert.equal(parseTimeout(text), ms);
  }
  for (const text of ["", "m", "1", "1s", "-1m", "1.5S", "123456789m", " 1m", "1m "])
    assert.equal(parseTimeout(text), undefined, text);
});

test("an encoded timeout is never shorter than the original, and at most slightly longer", async () => {
  await fc.assert(
    fc.property(fc.double({ min: 0.001, max: 1e13, noNaN: true }), (ms) => {
      const parsed = parseTimeout(formatTimeout(ms));
      assert.ok(
        parsed !== undefined && parsed >= ms * (1 - 1e-9) && parsed <= ms * 1.01 + 3_600_000 * (ms > 1e10 ? 1 : 0) + 1,
        `${ms} ${parsed}`,
      );
    }),
  );
  assert.equal(formatTimeout(0), "1n");
  assert.equal(formatTimeout(-5), "1n");
});

test("every status message round-trips and encodes to a valid header value", async () => {
  await fc.assert(
    fc.property(fc.string({ unit: "grapheme", maxLength: 100 }), (message) => {
      const text = encodeStatusMessage(message);
      assert.match(text, /^(?:[\x21-\x7e](?:[\x20-\x7e]*[\x21-\x7e])?)?$/);
      assert.equal(decodeStatusMessage(text), Buffer.from(message, "utf8").toString("utf8"));
    }),
  );
  assert.equal(decodeStatusMessage("100% %zz %4"), "100% %zz %4");
});

test("a gRPC content type is recognized with or without a suffix", () => {
  for (const good of ["application/grpc", "application/grpc+proto", "application/grpc;charset=utf-8"])
    assert.equal(isGrpcContentType(good), true);
  for (const bad of ["application/grpc-web", "application/grpcfoo", "application/json", ""])
    assert.equal(isGrpcContentType(bad), false);
});

test("request headers are parsed once per header block", () => {
  const headerBlock = block(
    [":method", "POST"],
    [":path", "/a/b"],
    ["content-type", "application/grpc"],
    ["grpc-timeout", "x"],
    ["grpc-encoding", "gzip"],
  );
  const head = parseGrpcHead(headerBlock);
  const absent = { httpStatus: 0, status: -1, message: "" };
  assert.deepEqual(head, { path: "/a/b", method: "POST", isGrpc: true, timeoutMs: Number.NaN, encoding: "gzip", ...absent });
  assert.equal(parseGrpcHead(headerBlock), head);
});

test("a response's headers and trailers yield a status", () => {
  const failed = block([":status", "200"], ["grpc-status", "5"], ["grpc-message", "not%20here"], ["x-a", "1"]);
  const error = errorFromHead(parseGrpcHead(failed));
  assert.ok(RpcError.is(error));
  assert.deepEqual([error.code, error.message], [5, "not here"]);
  const succeeded = block(["grpc-status", "0"]);
  assert.equal(parseGrpcHead(succeeded).status, GrpcStatus.OK);
  for (const [fields, code] of [
    [[[":status", "404"]], GrpcStatus.UNIMPLEMENTED],
    [[[":status", "503"]], GrpcStatus.UNAVAILABLE],
    [[["x-a", "1"]], GrpcStatus.UNKNOWN],
    [[["grpc-status", "zero"]], GrpcStatus.UNKNOWN],
    [[["grpc-status", "-0"]], GrpcStatus.UNKNOWN],
  ] as const) {
    const headerBlock = block(...(fields as unknown as [string, string][]));
    assert.equal(errorFromHead(parseGrpcHead(headerBlock)).code, code);
  }
});

test("HTTP statuses and resets map to the statuses that gRPC specifies", () => {
  for (const [http, code] of [
    [400, 13],
    [401, 16],
    [403, 7],
    [404, 12],
    [429, 14],
    [502, 14],
    [503, 14],
    [504, 14],
    [500, 2],
  ] as const)
    assert.equal(errorFromHttpStatus(http).code, code);
  const reset = (code: number, by: "us" | "peer" | "network" = "peer", unprocessed = false): [number, boolean] => {
    const error = errorFromReset({ code, by, unprocessed, reason: "x" });
    return [error.code, error.mayHaveRun];
  };
  assert.deepEqual(reset(Http2ErrorCode.REFUSED_STREAM, "peer", true), [GrpcStatus.UNAVAILABLE, false]);
  assert.deepEqual(reset(Http2ErrorCode.CANCEL), [GrpcStatus.CANCELLED, true]);
  assert.deepEqual(reset(Http2ErrorCode.ENHANCE_YOUR_CALM), [GrpcStatus.RESOURCE_EXHAUSTED, true]);
  assert.deepEqual(reset(Http2ErrorCode.INADEQUATE_SECURITY), [GrpcStatus.PERMISSION_DENIED, true]);
  assert.deepEqual(reset(Http2ErrorCode.INTERNAL_ERROR), [GrpcStatus.INTERNAL, true]);
  assert.deepEqual(reset(Http2ErrorCode.CONNECT_ERROR, "network"), [GrpcStatus.UNAVAILABLE, true]);
});

test("a status message is shortened until its encoding fits", () => {
  const fields = statusFields(new RpcError(GrpcStatus.INTERNAL, "€".repeat(5_000)));
  const message = fields[fields.indexOf("grpc-message") + 1]!;
  assert.ok(message.length <= GRPC_STATUS_ENCODED_LENGTH_MAX);
  assert.match(decodeStatusMessage(message), /^€{100,}$/);
});
