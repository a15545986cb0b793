import assert from "node:assert/strict";
import { test } from "node:test";
import * as fc from "fast-check";
import type { Configuration, MemberId } from "./configuration.ts";
import { quorumValue, isSoleVoter, isTransferTarget, isVoter, tallyVotes, voters } from "./quorum.ts";
import { createConfiguration, memberIdOf } from "./test/cluster.ts";

/** Returns all subsets, starting with the empty set. */
function subsets<T>(items: readonly T[]): readonly (readonly T[])[] {
  return items.reduce<(readonly T[])[]>((all, item) => [...all, ...all.map((subset) => [...subset, item])], [[]]);
}

function isQuorum(configuration: Configuration, members: readonly MemberId[]): boolean {
  const hasMajority = (half: readonly MemberId[]): boolean => half.filter((id) => members.includes(id)).length * 2 > half.length;
  return hasMajority(configuration.incoming) && (configuration.outgoing.length === 0 || hasMajority(configuration.outgoing));
}

const half = fc.subarray(["A", "B", "C", "D", "E", "F", "G"], { minLength: 1 }).map((letters) => letters.join(""));
const configurations = fc
  .record({ incoming: half, outgoing: fc.oneof(fc.constant(""), half) })
  .map(({ incoming, outgoing }) => createConfiguration({ voters: incoming, outgoing }));
const numbers = fc.array(fc.nat({ max: 6 }), { minLength: 7, maxLength: 7 });

function valueOf(values: readonly number[]): (id: MemberId) => number {
  return (id) => values[Number.parseInt(id, 16) - 10] ?? 0;
}

test("the agreed value is the largest that any quorum has reached, by exhaustive search", async () => {
  const property = fc.property(configurations, numbers, (configuration, values) => {
    let best = Number.NEGATIVE_INFINITY;
    for (const members of subsets(voters(configuration))) {
      if (isQuorum(configuration, members)) best = Math.max(best, Math.min(...members.map(valueOf(values))));
    }
    assert.equal(quorumValue(configuration, valueOf(values)), best);
  });
  await fc.assert(property, { numRuns: 300 });
});

test("an election is won once a quorum grants its votes, and lost once no quorum can", async () => {
  const votes = fc.array(fc.constantFrom(true, false, undefined), { minLength: 7, maxLength: 7 });
  const property = fc.property(configurations, votes, (configuration, ballots) => {
    const voteOf = (id: MemberId): boolean | undefined => ballots[Number.parseInt(id, 16) - 10];
    const all = voters(configuration);
    const granted = isQuorum(
      configuration,
      all.filter((id) => voteOf(id) === true),
    );
    const possible = isQuorum(
      configuration,
      all.filter((id) => voteOf(id) !== false),
    );
    assert.equal(tallyVotes(configuration, voteOf), granted ? "won" : possible ? "open" : "lost");
  });
  await fc.assert(property, { numRuns: 500 });
});

test("any two quorums of a configuration intersect", async () => {
  const property = fc.property(configurations, (configuration) => {
    const quorums = subsets(voters(configuration)).filter((members) => isQuorum(configuration, members));
    for (const first of quorums) for (const second of quorums) assert.ok(first.some((id) => second.includes(id)));
  });
  await fc.assert(property, { numRuns: 20 });
});

test("without voters, no value is agreed and no election is won", () => {
  const noVoters = createConfiguration({ voters: "" });
  assert.equal(
    quorumValue(noVoters, () => 5),
    Number.NEGATIVE_INFINITY,
  );
  assert.equal(
    tallyVotes(noVoters, () => true),
    "lost",
  );
});

test("votes from learners and non-members do not count", () => {
  const configuration = createConfiguration({ voters: "AB", outgoing: "BC", learners: "D", learnersNext: "C" });
  assert.deepEqual(
    ["A", "B", "C", "D", "E"].map((letter) => isVoter(configuration, memberIdOf(letter))),
    [true, true, true, false, false],
  );
  assert.deepEqual(
    ["A", "B", "C", "D"].map((letter) => isTransferTarget(configuration, memberIdOf(letter))),
    [true, true, false, false],
  );
  assert.equal(isSoleVoter(createConfiguration({ voters: "A" }), memberIdOf("A")), true);
  assert.equal(isSoleVoter(createConfiguration({ voters: "A", outgoing: "AB" }), memberIdOf("A")), false);
  assert.equal(isSoleVoter(createConfiguration({ voters: "A" }), memberIdOf("B")), false);
});
