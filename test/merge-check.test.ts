/** Tests what the merge check runs, and that each tier has only its own kind of test. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { nightlyOnlyFiles, testFiles } from "../scripts/tiers.ts";
import { readText } from "./support/paths.ts";

const files = testFiles([]);
const omitted = nightlyOnlyFiles();
const merged = files.filter(({ source }) => !omitted.includes(source));

/** What users of two replicas depend on most. Each is part of the path of a file that must run before every merge. */
const REQUIRED = [
  "simulation/split-brain.simulation",
  "simulation/pair.simulation",
  "simulation/releases.simulation",
  "simulation/discovery.simulation",
  "hosting/deployments",
  "chaos/pair/postgres-rounds",
  "chaos/outbox",
  "adapters/outbox.interop",
  "adapters/outbox-table.interop",
  "adapters/outbox-transactions.interop",
  "interop/postgres.interop",
  "interop/s3.interop",
  "adapters/session-stores.interop",
  "adapters/socket-io.interop",
  "models/models.interop",
  "robustness/robustness.interop",
];

test("every file that the merge check leaves out exists, and none is a quick test", () => {
  const slow = new Set(files.filter(({ tier }) => tier !== "quick").map(({ source }) => source));
  assert.deepEqual(
    omitted.filter((source) => !slow.has(source)),
    [],
  );
});

test("the merge check runs the tests of pairs, their stores and the adapters", () => {
  assert.deepEqual(
    REQUIRED.filter((part) => !merged.some(({ source }) => source.includes(part))),
    [],
  );
});

test("the merge check runs a longer test of every feature", () => {
  const featureOf = ({ source }: { readonly source: string }): string[] => /^src\/features\/[^/]+\//.exec(source)?.slice() ?? [];
  const covered = new Set(merged.filter(({ tier }) => tier !== "quick").flatMap(featureOf));
  assert.deepEqual(covered, new Set(files.flatMap(featureOf)));
});

test("no simulation or property test starts a process or opens a socket", () => {
  const realIo = /from "(?:node:(?:child_process|net|http2?|tls)|.*\/(?:process-cluster|processes|node-free-ports|wire)\.ts)"/;
  const inProcess = files.filter(({ tier }) => tier === "simulation" || tier === "property");
  assert.deepEqual(
    inProcess.map(({ source }) => source).filter((source) => realIo.test(readText(source))),
    [],
  );
});
