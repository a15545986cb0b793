import assert from "node:assert/strict";
import { test } from "node:test";
import { isJoint } from "./membership.ts";
import { createConfiguration, TestCluster } from "./test/cluster.ts";
import { Invariants } from "./test/invariants.ts";
import { changeTo } from "./test/scripted-scenarios.ts";

function threeVoters(): TestCluster {
  const cluster = new TestCluster({ letters: "ABCD", configuration: createConfiguration({ voters: "ABC" }) });
  new Invariants(cluster);
  return cluster;
}

const entryLevels = (cluster: TestCluster, letter: string): readonly number[] => {
  const { raft } = cluster.member(letter);
  return raft.entries(raft.firstIndex, raft.lastIndex, 1_000_000).map(({ featureLevel }) => featureLevel);
};

/** @guarantee upgrades */
test("entries carry the cluster's feature level, starting with the entry that raises it", () => {
  const cluster = threeVoters();
  const a = cluster.elect("A");
  a.propose("x");
  assert.equal(a.raft.proposeFeatureLevel(2), undefined);
  a.propose("y");
  a.endIteration();
  cluster.settle();
  for (const letter of "ABC") {
    assert.deepEqual(entryLevels(cluster, letter).slice(-3), [1, 2, 2]);
    assert.equal(cluster.member(letter).raft.configuration.featureLevel, 2);
  }
  // The next leader continues with the level in its log.
  const b = cluster.elect("B");
  b.propose("z");
  assert.equal(entryLevels(cluster, "B").at(-1), 2);
});

test("the feature level survives membership changes and never decreases", () => {
  const cluster = threeVoters();
  const a = cluster.elect("A");
  assert.equal(a.raft.proposeFeatureLevel(3), undefined);
  a.endIteration();
  cluster.settle();
  assert.match(a.raft.proposeFeatureLevel(2) ?? "", /cannot raise the feature level from 3/);
  assert.match(a.raft.proposeFeatureLevel(65_536) ?? "", /cannot raise the feature level from 3/);
  assert.equal(a.raft.proposeConfiguration(changeTo("ABD")), undefined);
  assert.ok(isJoint(a.raft.configuration));
  assert.match(a.raft.proposeFeatureLevel(4) ?? "", /membership change is already in progress/);
  a.endIteration();
  cluster.settle();
  assert.deepEqual([isJoint(a.raft.configuration), a.raft.configuration.featureLevel], [false, 3]);
  assert.equal(cluster.member("D").raft.configuration.featureLevel, 3);
});

test("an uncommitted feature level is rolled back with its entry", () => {
  const cluster = threeVoters();
  const a = cluster.elect("A");
  assert.equal(a.raft.proposeFeatureLevel(2), undefined);
  a.endIteration();
  a.persist();
  cluster.messages = [];
  assert.equal(a.raft.configuration.featureLevel, 2);
  a.crash();
  const b = cluster.elect("B");
  b.propose("x");
  cluster.settle();
  a.restart();
  a.endIteration();
  cluster.advance(100);
  cluster.settle();
  assert.equal(a.raft.configuration.featureLevel, 1);
  assert.equal(a.raft.entries(a.raft.lastIndex, a.raft.lastIndex, 1)[0]?.featureLevel, 1);
});
