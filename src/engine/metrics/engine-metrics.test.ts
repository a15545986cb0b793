import assert from "node:assert/strict";
import { test } from "node:test";
import { Counter, Gauge, Registry } from "prom-client";
import { Engine } from "../../index.ts";
import { counter, metric, METRICS_CONTENT_TYPE } from "./prometheus-format.ts";

test("an engine reports metrics without a server, and leaves process metrics to the application", async (context) => {
  const engine = await Engine.open({ dataDir: "memory:", thread: "inline" });
  context.after(() => engine.close());
  await engine.put("a", "1");
  await engine.increment("b");
  const text = await engine.metrics();
  assert.match(text, /^etcd_server_is_leader 1$/m);
  assert.match(text, /^etcd_debugging_mvcc_keys_total 2$/m);
  assert.match(text, /^etcd_debugging_mvcc_current_revision 3$/m);
  assert.doesNotMatch(text, /^(process|grpc)_/m);
  await engine.close();
  assert.doesNotMatch(await engine.metrics(), /^etcd_debugging_mvcc_keys_total/m);
});

test("the text format matches prom-client's for the same values", async () => {
  const registry = new Registry();
  new Counter({ name: "calls_total", help: "Calls.", registers: [registry] }).inc(3);
  new Gauge({ name: "up", help: "Links.", labelNames: ["a", "b"], registers: [registry] }).set({ a: "x", b: "y" }, 1e-7);
  const up = metric("gauge", "up", "Links.", [{ labels: { a: "x", b: "y" }, value: 1e-7 }]);
  assert.equal(`${counter("calls_total", "Calls.", 3)}\n${up}`, await registry.metrics());
  assert.equal(METRICS_CONTENT_TYPE, registry.contentType);
});
