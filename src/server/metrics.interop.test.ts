import assert from "node:assert/strict";
import { test } from "node:test";
import { METRICS_ROWS, parseMetricNames } from "./test/etcd-metrics.ts";
import { startEtcd } from "./test/servers.ts";
import { skipWithout } from "./test/wire.ts";

void test("docs/reference/metrics.md accounts for every metric of etcd 3.7", { skip: skipWithout("3.7") }, async (context) => {
  const known = METRICS_ROWS.flatMap(({ names }) => names);
  const address = await startEtcd(context, process.env["NEWEST_ETCD"]);
  const theirs = parseMetricNames(await (await fetch(`http://${address}/metrics`)).text());
  assert.ok(theirs.length > 0);
  assert.deepEqual(
    theirs.filter((name) => !known.includes(name)),
    [],
  );
});
