import assert from "node:assert/strict";
import { test } from "node:test";
import * as fc from "fast-check";
import {
  commonProtocol,
  decodeControl,
  encodeControlResponse,
  encodeHello,
  encodeRejection,
  PING_BODY,
  PONG_BODY,
} from "./control-frames.ts";
import type { Hello } from "./transport.ts";

const hello: Hello = {
  clusterId: "c".repeat(16),
  memberId: "a".repeat(16),
  incarnation: "1".repeat(16),
  name: "nöde",
  peerAddress: "h:1",
  bootId: 0xffff_ffff,
  minProtocol: 1,
  maxProtocol: 3,
  featureLevel: 1,
  electionTimeoutMs: 1000,
};

test("a handshake round-trips with its purpose", () => {
  for (const purpose of ["consensus", "snapshot"] as const) {
    assert.deepEqual(decodeControl(encodeHello(hello, purpose)), { kind: "hello", purpose, hello });
    const target = "00000000000000ff";
    const dialingHello = encodeHello(hello, purpose, target);
    for (const bytes of [dialingHello, new Uint8Array([...dialingHello, 1, 2, 3])])
      assert.deepEqual(decodeControl(bytes), { kind: "hello", purpose, hello, target });
  }
});

test("bytes that a later version appends to a handshake are ignored", () => {
  const longer = new Uint8Array([...encodeHello(hello, "consensus"), 1, 2, 3]);
  assert.deepEqual(decodeControl(longer), { kind: "hello", purpose: "consensus", hello });
});

test("a handshake is rejected if it is truncated, comes from another program, or has impossible versions", () => {
  const bytes = encodeHello(hello, "consensus");
  for (let length = 1; length < bytes.byteLength; length += 1) assert.equal(decodeControl(bytes.subarray(0, length)), undefined);
  for (let offset = 1; offset < 7; offset += 1) {
    assert.equal(decodeControl(bytes.map((byte, i) => (i === offset ? byte ^ 1 : byte))), undefined);
  }
  assert.equal(decodeControl(encodeHello({ ...hello, minProtocol: 4 }, "consensus")), undefined);
  assert.equal(decodeControl(encodeHello({ ...hello, memberId: "nobody" }, "consensus")), undefined);
  assert.equal(decodeControl(encodeHello({ ...hello, bootId: 0.5 }, "consensus")), undefined);
});

test("a rejection's reason is one line of bounded length", () => {
  assert.deepEqual(decodeControl(encodeRejection("no: ü")), { kind: "rejection", reason: "no: ü" });
  assert.deepEqual(decodeControl(encodeRejection("a\nb\u001b[31m")), { kind: "rejection", reason: "a b [31m" });
  const long = decodeControl(encodeRejection("x".repeat(5000)));
  assert.ok(long?.kind === "rejection" && long.reason.length === 1000);
  assert.equal(decodeControl(Uint8Array.of(2, 0xff)), undefined);
});

/** @guarantee hostile-input */
test("arbitrary bytes decode without throwing, and unknown frames are reported as unknown", async () => {
  assert.deepEqual(decodeControl(PING_BODY), { kind: "ping" });
  assert.deepEqual(decodeControl(PONG_BODY), { kind: "pong" });
  assert.deepEqual(decodeControl(Uint8Array.of(77)), { kind: "unknown" });
  assert.equal(decodeControl(new Uint8Array(0)), undefined);
  await fc.assert(fc.property(fc.uint8Array({ maxLength: 100 }), (bytes) => void decodeControl(bytes)));
});

test("the negotiated version is the highest that both sides support", () => {
  const range = (minProtocol: number, maxProtocol: number): Hello => ({ ...hello, minProtocol, maxProtocol });
  assert.equal(commonProtocol(range(1, 3), range(2, 5)), 3);
  assert.equal(commonProtocol(range(2, 5), range(1, 3)), 3);
  assert.equal(commonProtocol(range(1, 1), range(1, 1)), 1);
  assert.equal(commonProtocol(range(1, 2), range(3, 4)), undefined);
});

test("a response can be large", () => {
  const bytes = new Uint8Array(1 << 20).fill(7);
  assert.deepEqual(decodeControl(encodeControlResponse(bytes)), { kind: "response", bytes });
});
