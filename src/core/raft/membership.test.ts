import assert from "node:assert/strict";
import { test } from "node:test";
import * as fc from "fast-check";
import type { Configuration } from "./configuration.ts";
import { isWellFormed, decodeConfiguration, encodeConfiguration } from "./configuration-codec.ts";
import { MEMBERS_MAX } from "../limits.ts";
import { changeConfiguration, ConfigurationHistory, isJoint, leaveJoint } from "./membership.ts";
import { createConfiguration, memberIdOf, memberRecord } from "./test/cluster.ts";
import { changeTo } from "./test/scripted-scenarios.ts";

const letters = fc.subarray(["A", "B", "C", "D", "E", "F"]).map((list) => list.join(""));
const changes = fc
  .array(fc.constantFrom("voter", "learner", "none"), { minLength: 6, maxLength: 6 })
  .map((roles) => {
    const withRole = (role: string): string => [..."ABCDEF"].filter((_, i) => roles[i] === role).join("");
    return { voters: withRole("voter"), learners: withRole("learner") };
  })
  .filter(({ voters }) => voters !== "");

test("a configuration with arbitrary strings round-trips through encoding", async () => {
  const text = fc.string({ unit: "binary", maxLength: 40 });
  const property = fc.property(
    letters,
    text,
    fc.array(text, { maxLength: 3 }),
    fc.boolean(),
    (voters, name, clientAddresses, promotable) => {
      const plain = createConfiguration({ voters });
      const members = plain.members.map((member) => ({ ...member, name, clientAddresses, promotable }));
      const configuration: Configuration = { ...plain, members };
      assert.deepEqual(decodeConfiguration(encodeConfiguration(configuration)), configuration);
    },
  );
  await fc.assert(property, { numRuns: 200 });
});

test("decoding returns undefined for truncated, extended or corrupted bytes, and never throws", async () => {
  const bytes = encodeConfiguration(createConfiguration({ voters: "ABC", outgoing: "BCD", learners: "E", learnersNext: "D" }));
  for (let length = 0; length < bytes.byteLength; length++)
    assert.equal(decodeConfiguration(bytes.subarray(0, length)), undefined);
  assert.equal(decodeConfiguration(new Uint8Array([...bytes, 0])), undefined);
  for (let at = 0; at < bytes.byteLength; at++) {
    for (const flip of [1, 0x80, 0xff]) {
      const changed = bytes.slice();
      changed[at] = (changed[at] as number) ^ flip;
      const decoded = decodeConfiguration(changed);
      if (decoded !== undefined) assert.ok(isWellFormed(decoded));
    }
  }
  await fc.assert(fc.property(fc.uint8Array({ maxLength: 200 }), (garbage) => void decodeConfiguration(garbage)));
});

test("lists that overlap, repeat, are out of order or lack a record are not well-formed", () => {
  const valid = createConfiguration({ voters: "ABC", learners: "D" });
  assert.ok(isWellFormed(valid));
  assert.ok(!isWellFormed({ ...valid, incoming: valid.incoming.toReversed() }));
  assert.ok(!isWellFormed({ ...valid, learners: [memberIdOf("C")] }));
  assert.ok(!isWellFormed({ ...valid, members: valid.members.slice(1) }));
  assert.ok(!isWellFormed({ ...valid, learnersNext: [memberIdOf("A")] }));
  assert.ok(!isWellFormed({ ...valid, incoming: ["A"] }));
});

test("a voter change goes through a joint configuration, and any other change takes one step", async () => {
  const property = fc.property(changes, changes, (before, after) => {
    const current = createConfiguration(before);
    const next = changeConfiguration(current, changeTo(after.voters, after.learners));
    assert.ok(typeof next !== "string");
    assert.ok(isWellFormed(next));
    assert.equal(isJoint(next), before.voters !== after.voters);
    if (isJoint(next)) assert.deepEqual(next.outgoing, current.incoming);
    const last = isJoint(next) ? leaveJoint(next) : next;
    assert.deepEqual(last, createConfiguration(after));
  });
  await fc.assert(property, { numRuns: 300 });
});

test("invalid changes are rejected with a reason", () => {
  const current = createConfiguration({ voters: "ABC" });
  const rejectionReason = (change: Parameters<typeof changeConfiguration>[1]): string => {
    const next = changeConfiguration(current, change);
    assert.ok(typeof next === "string");
    return next;
  };
  assert.match(rejectionReason(changeTo("")), /at least one voter/);
  assert.match(rejectionReason(changeTo("ABB")), /duplicate member ID/);
  assert.match(rejectionReason(changeTo("AB", "B")), /duplicate member ID/);
  assert.match(rejectionReason({ ...changeTo("AB"), members: [] }), /exactly one record/);
  assert.match(rejectionReason({ ...changeTo("AB"), voters: ["x", memberIdOf("B")] }), /hex/);
  assert.match(rejectionReason({ ...changeTo("AB"), members: [memberRecord("A", "2"), memberRecord("B")] }), /incarnation/);
  assert.match(rejectionReason({ ...changeTo("A"), members: [{ ...memberRecord("A"), name: "x".repeat(2_000) }] }), /too long/);
  const many = Array.from({ length: MEMBERS_MAX + 1 }, (_, i) => ({
    ...memberRecord("A"),
    id: (i + 100).toString(16).padStart(16, "0"),
  }));
  assert.match(rejectionReason({ voters: many.map(({ id }) => id), learners: [], members: many }), /more than/);
  const joint = createConfiguration({ voters: "AB", outgoing: "ABC" });
  assert.equal(changeConfiguration(joint, changeTo("A")), "a membership change is already in progress");
});

test("a learner without an incarnation is assigned one once, and cannot vote until then", () => {
  const added = { ...memberRecord("B", ""), isAdded: true } as const;
  const members = [memberRecord("A"), added];
  const current = changeConfiguration(createConfiguration({ voters: "A" }), { ...changeTo("A", "B"), members });
  assert.ok(typeof current !== "string");
  assert.deepEqual(decodeConfiguration(encodeConfiguration(current)), current);
  assert.equal(changeConfiguration(current, { ...changeTo("AB"), members }), `member ${memberIdOf("B")} has not started yet`);
  const started = { ...changeTo("A", "B"), members: [memberRecord("A"), { ...added, incarnation: "2" }] };
  const next = changeConfiguration(current, started);
  assert.ok(typeof next !== "string");
  assert.deepEqual(next.members, started.members);
  const reassigned = { ...started, members: [memberRecord("A"), { ...added, incarnation: "3" }] };
  assert.equal(changeConfiguration(next, reassigned), `member ${memberIdOf("B")} is registered with a different incarnation`);
});

test("the history returns the effective configuration at every index, even after truncating and discarding", () => {
  const [base, second, third] = ["A", "AB", "ABC"].map((voters) => createConfiguration({ voters })) as [
    Configuration,
    Configuration,
    Configuration,
  ];
  const history = new ConfigurationHistory({ index: 1, configuration: base });
  history.append(5, second);
  history.append(9, third);
  assert.deepEqual(
    [1, 4, 5, 8, 9, 100].map((index) => history.at(index).incoming.length),
    [1, 1, 2, 2, 3, 3],
  );
  history.truncate(9);
  assert.deepEqual([history.latestIndex, history.latest, history.previous], [5, second, base]);
  history.append(9, third);
  history.discard(8);
  assert.deepEqual([history.at(8), history.previous], [second, second]);
  history.discard(9);
  assert.deepEqual([history.at(9), history.previous], [third, undefined]);
});
