import assert from "node:assert/strict";
import { test } from "node:test";
import { createNodeRandom } from "../../../host/node-random.ts";
import { listDigest } from "./bootstrap-list.ts";
import { checkIdentity, decodeIdentity, encodeIdentity, createIdentity } from "./identity.ts";

const random = createNodeRandom();
const bootstrap = { n1: "10.0.0.1:2380", n2: "10.0.0.2:2380", n3: "10.0.0.3:2380" };

test("a bootstrap list's digest is independent of order", () => {
  const shuffled = { n3: bootstrap.n3, n1: bootstrap.n1, n2: bootstrap.n2 };
  assert.equal(listDigest(bootstrap), listDigest(shuffled));
  assert.notEqual(listDigest(bootstrap), listDigest({ ...bootstrap, n3: "10.0.0.4:2380" }));
});

test("every new directory has its own IDs, and an identity round-trips", () => {
  const first = createIdentity({ name: "n1", bootstrap }, random);
  const second = createIdentity({ name: "n1", bootstrap }, random);
  assert.notEqual(first.memberId, second.memberId);
  assert.notEqual(first.incarnation, second.incarnation);
  assert.equal(first.clusterId, "", "the bootstrap leader generates the cluster ID");
  assert.deepEqual(decodeIdentity(encodeIdentity(first)), first);
  const standalone = createIdentity({ name: "n1", bootstrap: undefined }, random);
  assert.notEqual(standalone.clusterId, createIdentity({ name: "n1", bootstrap: undefined }, random).clusterId);
});

test("a directory from another member, another cluster or a newer format is rejected", () => {
  const identity = createIdentity({ name: "n1", bootstrap }, random);
  checkIdentity(identity, { name: undefined, bootstrap: undefined });
  checkIdentity(identity, { name: "n1", bootstrap });
  const incompatible = { code: "INCOMPATIBLE" };
  assert.throws(() => checkIdentity(identity, { name: "n2", bootstrap }), incompatible);
  assert.throws(() => checkIdentity(identity, { name: "n1", bootstrap: { ...bootstrap, n4: "10.0.0.4:2380" } }), incompatible);
  assert.throws(
    () => checkIdentity(createIdentity({ name: "n1", bootstrap: undefined }, random), { name: "n1", bootstrap }),
    incompatible,
  );
});
