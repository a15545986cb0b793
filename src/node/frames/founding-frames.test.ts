import assert from "node:assert/strict";
import { test } from "node:test";
import fc from "fast-check";
import { foundingMeta } from "../members/founding.ts";
import {
  decodeFoundingAnswer,
  decodeFoundingQuestion,
  encodeFoundingAnswer,
  encodeFoundingQuestion,
  type FoundingAnswer,
  type FoundingQuestion,
} from "./founding-frames.ts";
import { decodeJoinQuestion } from "./join-frames.ts";

const ID = "0123456789abcdef";
const member = { id: ID, name: "n1", peerAddress: "127.0.0.1:1", clientAddresses: [], incarnation: ID, promotable: false };
const question: FoundingQuestion = { member, list: ID, backup: "digest 0", featureLevel: 1, waitsFor: "a cluster", holds: ID };

test("requests and responses round-trip", () => {
  assert.deepEqual(decodeFoundingQuestion(encodeFoundingQuestion(question)), question);
  const first = { ...question, backup: undefined, holds: undefined };
  assert.deepEqual(decodeFoundingQuestion(encodeFoundingQuestion(first)), first);
  const answers: readonly FoundingAnswer[] = [
    { kind: "wait" },
    { kind: "propose", clusterId: ID, founding: foundingMeta([member]) },
    { kind: "active", clusterId: ID },
    { kind: "lost", reason: "why", isLed: true },
    { kind: "other", reason: "why" },
  ];
  for (const answer of answers) assert.deepEqual(decodeFoundingAnswer(encodeFoundingAnswer(answer)), answer);
});

test("a bootstrap request is never mistaken for a join request", () => {
  assert.equal(decodeJoinQuestion(encodeFoundingQuestion(question)), undefined);
});

test("malformed messages decode to undefined without throwing", () => {
  const encode = (value: object): Uint8Array => Buffer.from(JSON.stringify(value));
  for (const wrong of [
    { member: null },
    { member: { ...member, id: "x" } },
    { list: 7 },
    { backup: 7 },
    { featureLevel: 0 },
    { waitsFor: "" },
    { holds: "x" },
  ])
    assert.equal(decodeFoundingQuestion(encode({ ...question, ...wrong })), undefined, JSON.stringify(wrong));
  for (const wrong of [
    {},
    { kind: "lost" },
    { kind: "active" },
    { kind: "propose", clusterId: ID },
    { kind: "new", clusterId: ID },
  ])
    assert.equal(decodeFoundingAnswer(encode(wrong)), undefined, JSON.stringify(wrong));
  fc.assert(
    fc.property(fc.uint8Array({ maxLength: 300 }), (bytes) => {
      decodeFoundingQuestion(bytes);
      decodeFoundingAnswer(bytes);
    }),
  );
});
