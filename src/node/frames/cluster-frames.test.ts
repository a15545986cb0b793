import assert from "node:assert/strict";
import { test } from "node:test";
import * as fc from "fast-check";
import { encodeJsonFrame } from "./json-frame.ts";
import {
  isClientAddress,
  MOVE_OUTCOMES,
  announceFrame,
  moveLeaderFrame,
  moveLeaderResponseFrame,
  fullDiskFrame,
} from "./cluster-frames.ts";

const join = (parts: readonly Uint8Array[]): Uint8Array => new Uint8Array(Buffer.concat(parts));
const number = fc.integer({ min: 0, max: Number.MAX_SAFE_INTEGER });
const memberId = fc.bigInt({ min: 0n, max: 2n ** 64n - 1n }).map((id) => id.toString(16).padStart(16, "0"));

test("every frame round-trips", async () => {
  const addresses = fc.array(fc.webUrl().filter(isClientAddress), { maxLength: 16 });
  await fc.assert(
    fc.property(addresses, (list) =>
      assert.deepEqual(announceFrame.decode(join(announceFrame.encode({ addresses: list })))?.addresses, list),
    ),
  );
  const plain = { noNullPrototype: true };
  const moves = fc.record(
    {
      bootId: fc.nat(2 ** 31),
      term: number,
      request: number,
      to: fc.option(memberId, { nil: undefined }),
      isTakeover: fc.constantFrom(true as const, undefined),
    },
    plain,
  );
  await fc.assert(
    fc.property(moves, (move) => assert.deepEqual(moveLeaderFrame.decode(join(moveLeaderFrame.encode(move))), move)),
  );
  const responses = fc.record(
    { bootId: fc.nat(2 ** 31), term: number, request: number, outcome: fc.constantFrom(...MOVE_OUTCOMES) },
    plain,
  );
  await fc.assert(
    fc.property(responses, (response) =>
      assert.deepEqual(moveLeaderResponseFrame.decode(join(moveLeaderResponseFrame.encode(response))), response),
    ),
  );
  const disks = fc.record({ shortage: fc.constantFrom("nothing", "disk", "quota"), usedBytes: number }, plain);
  await fc.assert(fc.property(disks, (disk) => assert.deepEqual(fullDiskFrame.decode(join(fullDiskFrame.encode(disk))), disk)));
});

test("an address is 1 to 256 bytes without whitespace or control characters", () => {
  for (const valid of ["http://10.0.0.1:2379", "https://[::1]:1", "http://prüfung:1", `http://${"x".repeat(249)}`])
    assert.ok(isClientAddress(valid), valid);
  for (const invalid of [
    "",
    " http://a",
    "http://a b",
    "http://a\n",
    "http://a\u0000",
    "\ud800",
    "x".repeat(257),
    "ü".repeat(129),
    7,
    undefined,
  ])
    assert.ok(!isClientAddress(invalid), String(invalid));
});

test("hostile bytes decode to undefined without throwing", async () => {
  const frames = [announceFrame, fullDiskFrame, moveLeaderFrame, moveLeaderResponseFrame];
  const property = fc.property(fc.uint8Array({ maxLength: 300 }), (bytes) => {
    for (const each of frames) each.decode(bytes);
  });
  await fc.assert(property);
  const whole = join(announceFrame.encode({ addresses: ["http://a:1", "http://b:2"] }));
  for (let length = 0; length < whole.byteLength; length++)
    assert.equal(announceFrame.decode(whole.subarray(0, length))?.addresses, undefined);
  assert.equal(announceFrame.decode(new Uint8Array([...whole, 0]))?.addresses, undefined);
  const frame = (fields: object): Uint8Array => join(encodeJsonFrame(0, fields));
  for (const addresses of [Array<string>(17).fill("http://a:1"), [""], [7], "http://a:1"])
    assert.equal(announceFrame.decode(frame({ addresses }))?.addresses, undefined);
  const call = { bootId: 1, term: 2, request: 3 };
  assert.equal(moveLeaderFrame.decode(frame({ ...call, to: "n1" })), undefined);
  assert.equal(moveLeaderFrame.decode(frame({ ...call, term: -1 })), undefined);
  assert.equal(moveLeaderResponseFrame.decode(frame({ ...call, outcome: "other" })), undefined);
  assert.equal(fullDiskFrame.decode(frame({ shortage: "other", usedBytes: 1 })), undefined);
});
