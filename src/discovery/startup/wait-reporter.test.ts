/** Diagnoses that depend on the order of events. The simulator covers whole replicas (test/simulation/network-scenarios.ts). */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { NodeStatus } from "../../protocol/messages.ts";
import { ManualClock } from "../../transport/test/manual-clock.ts";
import { describeLonePrefix } from "./operator-advice.ts";
import { WaitReporter, type ClusterEvidence, type WaitReporterHost } from "./wait-reporter.ts";

function createReporter(settingsAdvice?: string) {
  const clock = new ManualClock();
  const reasons: unknown[] = [];
  const log: WaitReporterHost["log"] = ({ level, fields }) => void (level === "warn" && reasons.push(fields["reason"]));
  const host = { clock, log, discovery: {}, node: { peer: { listen: "b:1", advertise: "b:1" } } } as unknown as WaitReporterHost;
  return { reporter: new WaitReporter(host, "", settingsAdvice), clock, reasons };
}

test("a leader that dies after it has admitted a replica is not said to be running, nor is the network blamed", () => {
  const { reporter, clock, reasons } = createReporter();
  let status = { clusterId: "", peerProblems: [] as readonly string[] } as NodeStatus;
  const cluster = { clusterId: "c", leaderAt: Number.NEGATIVE_INFINITY, reachedAt: Number.NEGATIVE_INFINITY };
  reporter.watchNode(() => ({ status, join: ["a:1"], cluster: cluster as ClusterEvidence }));
  clock.advance(6_000);
  status = { ...status, clusterId: "c" };
  clock.advance(500);
  cluster.leaderAt = cluster.reachedAt = clock.now();
  clock.advance(2_000);
  status = { ...status, peerProblems: ["a:1: connection refused"] };
  clock.advance(20_000);
  assert.equal(reasons.length, 1, reasons.join("\n"));
  assert.match(String(reasons[0]), /has no reachable leader \(a:1: connection refused\).*may have stopped$/);

  cluster.leaderAt = clock.now();
  clock.advance(2_000);
  assert.match(String(reasons[1]), /is running with a quorum.*peer\.advertise/);
});

test("every reason to wait names a prefix that only one URL of a database has", () => {
  const url = "postgres://host/shop";
  const { reporter, reasons } = createReporter(describeLonePrefix(url, `${url}?prefix=staging`));
  reporter.report({ reason: "the backup is incomplete" });
  assert.match(String(reasons[0]), /incomplete\. Note that the discovery URL lacks the parameter prefix=staging/);
  for (const other of [url, `${url}2?prefix=staging`, undefined]) assert.equal(describeLonePrefix(url, other), undefined);
});
