import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import type { Engine } from "../engine/engine.ts";
import { createTestCluster, type TestClusterOptions } from "../testing/test-cluster.ts";
import { diagnose } from "./diagnose.ts";
import type { WarningCode } from "../protocol/diagnostics.ts";

async function start(context: TestContext, options: TestClusterOptions = {}) {
  const cluster = await createTestCluster({ seed: 1, ...options });
  context.after(() => cluster.close());
  const leader = await cluster.leader();
  await leader.put("warm", "up");
  const [follower, other] = cluster.engines.filter((member) => member !== leader) as [Engine, Engine];
  return { cluster, leader, follower, other };
}

/** Leaves out all history, as a caller that polls does. */
async function findingsOf(engine: Engine): Promise<readonly string[]> {
  const findings = diagnose(await engine.maintenance.getDiagnostics({ startAt: new Date(2 ** 50) }));
  return findings.map(({ severity, check, member }) => [severity, check, member].join(" ").trim());
}

test("a lost member is a warning, and critical once the quorum is lost", async (context) => {
  const { cluster, leader, follower, other } = await start(context);
  assert.deepEqual(await findingsOf(leader), []);
  await cluster.crash(other.name);
  assert.deepEqual(await findingsOf(leader), [`warning member ${other.name}`]);
  await cluster.crash(leader.name);
  await cluster.clock.advance(5_000);
  const lost = [leader.name, other.name].toSorted().map((name) => `critical member ${name}`);
  assert.deepEqual(await findingsOf(follower), ["critical leader", ...lost]);
  for (const { advice } of diagnose(await follower.maintenance.getDiagnostics()))
    assert.doesNotMatch(advice, /member remove/, "a removal needs a quorum");
});

test("the advice on redundancy does not ask for replicas that are already there", async (context) => {
  const { leader } = await start(context, { nodes: 1 });
  const diagnostics = await leader.maintenance.getDiagnostics();
  const adviceFor = (warnings: readonly string[], warningCodes?: readonly WarningCode[]): string => {
    const { warningCodes: _, ...own } = diagnostics.members[0]!.report!;
    const members = [{ ...diagnostics.members[0]!, report: { ...own, warnings, ...(warningCodes && { warningCodes }) } }];
    return diagnose({ ...diagnostics, members }).find(({ check }) => check === "redundancy")!.advice;
  };
  assert.match(adviceFor(["any wording"], ["noRedundancy"]), /Run at least two replicas/);
  assert.match(adviceFor(["a", "b"], ["noRedundancy", "probation"]), /^Wait/);
  assert.equal(adviceFor(["a", "b"], ["noRedundancy", "bucketFailing"]), "Restore access to the discovery bucket.");
  const ofRc5 = ["no failure is tolerated: writes are on one disk only", "the discovery bucket is failing: timed out"];
  assert.equal(adviceFor(ofRc5), "Restore access to the discovery bucket.");
});

test("a nearly full quota is a warning, and critical once it rejects writes", async (context) => {
  const { leader } = await start(context, { nodes: 1, engine: { limits: { maxDataBytes: 2_000_000 } } });
  await leader.put("a", new Uint8Array(1_000_000));
  assert.deepEqual(await findingsOf(leader), []);
  await leader.put("b", new Uint8Array(860_000));
  assert.deepEqual(await findingsOf(leader), ["warning quota n1"]);
  await assert.rejects(leader.put("c", new Uint8Array(500_000)), { code: "NO_SPACE" });
  assert.deepEqual(await findingsOf(leader), ["critical quota n1"]);
});
