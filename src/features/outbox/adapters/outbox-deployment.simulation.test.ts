import assert from "node:assert/strict";
import { test } from "node:test";
import { FaultyCluster } from "../../../testing/test/faulty-cluster.ts";
import { claimDeployment } from "./outbox-deployment.ts";

test("an outbox that opens with its process waits for a cluster that takes ten seconds to serve", async () => {
  const cluster = new FaultyCluster({ seed: 1, nodes: 3 });
  const { nodes, network, scheduler } = cluster;
  for (const node of nodes) cluster.start(node);
  await scheduler.run(() => nodes.every(({ engine }) => engine?.state.kind === "ready"));
  network.partition(
    nodes.map(({ name }) => name),
    [],
  );
  const claimed = Promise.allSettled([claimDeployment(nodes[0]!.engine!, "outbox/", "here")]);
  await scheduler.advance(10_000);
  network.heal();
  await scheduler.advance(10_000);
  const [result] = await claimed;
  assert.equal(result.status === "fulfilled" ? result.value.location : result.reason, "here");
});
