/**
 * Tests /metrics on a member with a disk. Dashboards built for etcd must find their metrics, with
 * correct values.
 */
import assert from "node:assert/strict";
import path from "node:path";
import { test } from "node:test";
import { MIXIN_METRICS, METRICS_ROWS, parseMetricNames } from "./test/etcd-metrics.ts";
import { bytes, startServed } from "./test/wire.ts";
import { temporaryDirectory } from "../../test/support/temporary-directory.ts";

/** @guarantee etcd-clients */
void test("metrics have etcd's names and types, and correct values", async (context) => {
  const startedAt = performance.now();
  const directory = temporaryDirectory();
  const { address, client, engine } = await startServed(context, {}, { dataDir: path.join(directory, "data") });
  const value = new Uint8Array(1_000);
  for (let i = 0; i < 20; i++) await client.call("etcdserverpb.KV", "Put", { key: bytes(`k${i}`), value });
  await client.call("etcdserverpb.KV", "Compact", { revision: 5 });
  const text = await (await fetch(`http://${address}/metrics`)).text();
  const { dataBytes, maxDataBytes, diskBytes } = await engine.maintenance.status();
  const read = (name: string, labels = ""): number => {
    const line = text.split("\n").find((candidate) => candidate.startsWith(`${name}${labels} `));
    assert.ok(line !== undefined, `${name}${labels} is missing`);
    return Number(line.split(" ").at(-1));
  };
  const types: readonly (readonly [string, "gauge" | "counter" | "histogram"])[] = [
    ["etcd_server_has_leader", "gauge"],
    ["etcd_server_leader_changes_seen_total", "counter"],
    ["etcd_server_proposals_committed_total", "gauge"],
    ["etcd_server_proposals_applied_total", "gauge"],
    ["etcd_server_proposals_pending", "gauge"],
    ["etcd_server_proposals_failed_total", "counter"],
    ["etcd_mvcc_db_total_size_in_bytes", "gauge"],
    ["etcd_mvcc_db_total_size_in_use_in_bytes", "gauge"],
    ["etcd_disk_wal_fsync_duration_seconds", "histogram"],
    ["etcd_disk_backend_commit_duration_seconds", "histogram"],
    ["etcd_network_client_grpc_received_bytes_total", "counter"],
    ["etcd_network_client_grpc_sent_bytes_total", "counter"],
    ["grpc_server_started_total", "counter"],
    ["grpc_server_handled_total", "counter"],
    ["process_cpu_seconds_total", "counter"],
    ["process_resident_memory_bytes", "gauge"],
  ];
  for (const [name, type] of types) assert.ok(text.includes(`# TYPE ${name} ${type}\n`), name);
  assert.equal(read("etcd_server_has_leader"), 1);
  assert.equal(read("etcd_server_leader_changes_seen_total"), 1);
  assert.equal(read("etcd_server_proposals_pending"), 0);
  assert.equal(read("etcd_server_proposals_failed_total"), 0);
  assert.ok(read("etcd_server_proposals_committed_total") >= 21);
  assert.equal(read("etcd_mvcc_db_total_size_in_bytes"), dataBytes);
  assert.equal(read("etcd_mvcc_db_total_size_in_use_in_bytes"), dataBytes);
  assert.equal(read("etcd_server_quota_backend_bytes"), maxDataBytes);
  assert.ok(diskBytes > 20_000 && read("d_engine_disk_bytes") > 20_000);
  assert.equal(read("etcd_debugging_mvcc_keys_total"), 20);
  assert.equal(read("etcd_debugging_mvcc_compact_revision"), 5);
  const fsync = "etcd_disk_wal_fsync_duration_seconds";
  const count = read(`${fsync}_count`);
  assert.ok(count >= 21, "each write must wait for a sync");
  assert.equal(read(`${fsync}_bucket`, '{le="+Inf"}'), count);
  assert.ok(read(`${fsync}_bucket`, '{le="0.001"}') <= read(`${fsync}_bucket`, '{le="0.002"}'));
  assert.ok(read(`${fsync}_sum`) > 0);
  assert.ok(read("etcd_network_client_grpc_received_bytes_total") > 20_000);
  const put = '{grpc_type="unary",grpc_service="etcdserverpb.KV",grpc_method="Put"';
  assert.equal(read("grpc_server_started_total", `${put}}`), 20);
  assert.equal(read("grpc_server_handled_total", `${put},grpc_code="OK"}`), 20);
  assert.equal(read("grpc_server_handled_total", `${put},grpc_code="Unavailable"}`), 0, "failure counters must start at 0");
  assert.equal(read("grpc_server_handling_seconds_count", `${put}}`), 20);
  const handlingSeconds = read("grpc_server_handling_seconds_sum", `${put}}`);
  assert.ok(handlingSeconds > 0 && handlingSeconds < (performance.now() - startedAt) / 1e3, `${handlingSeconds} s`);
  assert.equal(read("grpc_server_handling_seconds_bucket", `${put},le="+Inf"}`), 20);
  assert.equal(
    read("etcd_debugging_server_alarms", `{server_id="${engine.memberId.replace(/^0+/, "")}",alarm_type="NOSPACE"}`),
    0,
  );
});

/** @guarantee etcd-clients */
void test("every etcd metric exists here, or its row explains why not", async (context) => {
  const { address } = await startServed(context);
  const ours = parseMetricNames(await (await fetch(`http://${address}/metrics`)).text());
  const served = METRICS_ROWS.filter(({ instead }) => instead === undefined).flatMap(({ names }) => names);
  assert.deepEqual(ours.filter((name) => !name.startsWith("d_engine_")).toSorted(), served.toSorted());
  assert.deepEqual(
    MIXIN_METRICS.filter((name) => !served.includes(name)),
    [],
    "alerts and dashboards must find their metrics",
  );
  const allNames = METRICS_ROWS.flatMap(({ names }) => names);
  assert.equal(new Set(allNames).size, allNames.length, "each name must be listed only once");
});
