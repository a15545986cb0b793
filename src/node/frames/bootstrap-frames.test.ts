import assert from "node:assert/strict";
import { test } from "node:test";
import * as fc from "fast-check";
import { createInitialBase } from "../membership/identity/initial-base.ts";
import {
  decodeBootstrapResponse,
  decodeBootstrapRequest,
  encodeBootstrapResponse,
  encodeBootstrapRequest,
  type BootstrapResponse,
  type BootstrapRequest,
} from "./bootstrap-frames.ts";
import { decodeJoinRequest } from "./join-frames.ts";

const ID = "0123456789abcdef";
const member = { id: ID, name: "n1", peerAddress: "127.0.0.1:1", clientAddresses: [], incarnation: ID, promotable: false };
const request: BootstrapRequest = {
  member,
  list: ID,
  backup: "digest 0",
  protocol: 6,
  featureLevel: 1,
  waitsFor: "a cluster",
  holds: ID,
};

test("requests and responses round-trip", () => {
  assert.deepEqual(decodeBootstrapRequest(encodeBootstrapRequest(request)), request);
  const first = { ...request, backup: undefined, holds: undefined };
  assert.deepEqual(decodeBootstrapRequest(encodeBootstrapRequest(first)), first);
  const responses: readonly BootstrapResponse[] = [
    { kind: "wait" },
    { kind: "propose", clusterId: ID, initialBase: createInitialBase([member]) },
    { kind: "active", clusterId: ID },
    { kind: "lost", reason: "why", hasLeader: true },
    { kind: "other", reason: "why" },
  ];
  for (const response of responses) assert.deepEqual(decodeBootstrapResponse(encodeBootstrapResponse(response)), response);
});

test("a bootstrap request is never mistaken for a join request", () => {
  assert.equal(decodeJoinRequest(encodeBootstrapRequest(request)), undefined);
});

test("malformed messages decode to undefined without throwing", async () => {
  const encode = (value: object): Uint8Array => Buffer.from(JSON.stringify(value));
  for (const invalid of [
    { member: null },
    { member: { ...member, id: "x" } },
    { list: 7 },
    { backup: 7 },
    { featureLevel: 0 },
    { waitsFor: "" },
    { holds: "x" },
  ])
    assert.equal(decodeBootstrapRequest(encode({ ...request, ...invalid })), undefined, JSON.stringify(invalid));
  for (const invalid of [
    {},
    { kind: "lost" },
    { kind: "active" },
    { kind: "propose", clusterId: ID },
    { kind: "new", clusterId: ID },
  ])
    assert.equal(decodeBootstrapResponse(encode(invalid)), undefined, JSON.stringify(invalid));
  await fc.assert(
    fc.property(fc.uint8Array({ maxLength: 300 }), (bytes) => {
      decodeBootstrapRequest(bytes);
      decodeBootstrapResponse(bytes);
    }),
  );
});
