import assert from "node:assert/strict";
import { test } from "node:test";
import * as fc from "fast-check";
import { changeAddresses, isJoint } from "./membership.ts";
import { createConfiguration, memberIdOf, letterOf, memberRecord, TestCluster } from "./test/cluster.ts";
import { Invariants } from "./test/invariants.ts";
import { changeTo } from "./test/scripted-scenarios.ts";

const URLS = ["http://a:2379"];

function threeVoters(): TestCluster {
  const cluster = new TestCluster({ letters: "ABCD", configuration: createConfiguration({ voters: "ABC" }) });
  new Invariants(cluster);
  return cluster;
}

function clientUrls(cluster: TestCluster, observer: string, subject: string): readonly string[] | undefined {
  return cluster.member(observer).raft.configuration.members.find(({ id }) => id === memberIdOf(subject))?.clientAddresses;
}

test("changing a member's addresses changes nothing else", async () => {
  const letters = fc.subarray([..."ABCDEF"], { minLength: 1 });
  const property = fc.property(letters, fc.nat(5), fc.array(fc.webUrl(), { maxLength: 16 }), (voters, at, clientAddresses) => {
    const learners = [..."ABCDEF"].filter((letter) => !voters.includes(letter)).join("");
    const before = createConfiguration({ voters: voters.join(""), learners });
    const letter = "ABCDEF"[at]!;
    const next = changeAddresses(before, memberIdOf(letter), { clientAddresses });
    assert.ok(typeof next !== "string");
    const expected = before.members.map((record) => (record.id === memberIdOf(letter) ? { ...record, clientAddresses } : record));
    assert.deepEqual(next, { ...before, members: expected });
  });
  await fc.assert(property, { numRuns: 100 });
});

test("invalid addresses are rejected with a reason", () => {
  const current = createConfiguration({ voters: "ABC" });
  assert.match(String(changeAddresses(current, memberIdOf("D"), { clientAddresses: URLS })), /member \w+ not found/);
  assert.match(
    String(changeAddresses(current, memberIdOf("A"), { clientAddresses: Array.from({ length: 17 }, () => "x") })),
    /malformed/,
  );
  assert.match(String(changeAddresses(current, memberIdOf("A"), { peerAddress: "x".repeat(2_000) })), /too long/);
  const joint = createConfiguration({ voters: "AB", outgoing: "ABC" });
  assert.equal(changeAddresses(joint, memberIdOf("A"), { clientAddresses: URLS }), "a membership change is already in progress");
});

test("new addresses are committed as one entry and reach every member's log", () => {
  const cluster = threeVoters();
  const a = cluster.elect("A");
  const before = a.raft.lastIndex;
  assert.equal(a.raft.proposeAddresses(memberIdOf("B"), { clientAddresses: URLS }), undefined);
  assert.match(
    a.raft.proposeAddresses(memberIdOf("C"), { clientAddresses: URLS }) ?? "",
    /membership change is already in progress/,
    "only one change at a time is allowed",
  );
  a.endIteration();
  cluster.settle();
  assert.deepEqual([a.raft.lastIndex, a.raft.commitIndex], [before + 1, before + 1]);
  for (const letter of "ABC") assert.deepEqual(clientUrls(cluster, letter, "B"), URLS);
  assert.match(cluster.member("B").raft.proposeAddresses(memberIdOf("B"), { clientAddresses: [] }) ?? "", /not the leader/);
});

/** @guarantee availability */
test("an address change is rejected during a voter change, and does not restore old voters afterward", () => {
  const cluster = threeVoters();
  const a = cluster.elect("A");
  assert.equal(a.raft.proposeConfiguration(changeTo("ABD")), undefined);
  assert.ok(isJoint(a.raft.configuration));
  // This caller knows only the old configuration.
  assert.match(
    a.raft.proposeAddresses(memberIdOf("C"), { clientAddresses: URLS }) ?? "",
    /membership change is already in progress/,
  );
  a.endIteration();
  cluster.settle();
  assert.match(a.raft.proposeAddresses(memberIdOf("C"), { clientAddresses: URLS }) ?? "", /member \w+ not found/);
  assert.equal(a.raft.proposeAddresses(memberIdOf("B"), { clientAddresses: URLS }), undefined);
  a.endIteration();
  cluster.settle();
  assert.deepEqual(cluster.member("D").raft.configuration.incoming.map(letterOf), ["A", "B", "D"]);
  assert.deepEqual(clientUrls(cluster, "D", "B"), URLS);
});

test("new addresses are rolled back when their entry is truncated", () => {
  const cluster = threeVoters();
  const a = cluster.elect("A");
  assert.equal(a.raft.proposeAddresses(memberIdOf("A"), { clientAddresses: URLS }), undefined);
  a.endIteration();
  a.persist();
  cluster.messages = [];
  assert.deepEqual(clientUrls(cluster, "A", "A"), URLS);
  a.crash();
  const b = cluster.elect("B");
  b.propose("x");
  cluster.settle();
  a.restart();
  a.endIteration();
  cluster.advance(100);
  cluster.settle();
  assert.deepEqual(clientUrls(cluster, "A", "A"), memberRecord("A").clientAddresses);
  assert.deepEqual(a.raft.configuration.incoming, b.raft.configuration.incoming);
});
