/** Follows traces through a real OpenTelemetry SDK in two processes, to a receiver of OTLP over HTTP. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import path from "node:path";
import { json } from "node:stream/consumers";
import { test, type TestContext } from "node:test";
import { InterceptingCall, type Interceptor } from "@grpc/grpc-js";
import { context as contexts, propagation, trace } from "@opentelemetry/api";
import { AsyncLocalStorageContextManager } from "@opentelemetry/context-async-hooks";
import { W3CTraceContextPropagator } from "@opentelemetry/core";
import { OTLPTraceExporter } from "@opentelemetry/exporter-trace-otlp-http";
import { BatchSpanProcessor, TracerProvider } from "@opentelemetry/sdk-trace";
import { connect, Engine } from "d-engine";
import { Etcd3 } from "etcd3";
import { CliProcess } from "../../src/cli/test/processes.ts";
import { until } from "../../src/host/test/until.ts";
import { repoPath } from "../support/paths.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

interface ReceivedSpan {
  readonly name: string;
  readonly spanId: string;
  readonly parentSpanId?: string;
  readonly status: { readonly message?: string };
  readonly attributes: readonly { readonly key: string; readonly value: { readonly stringValue?: string } }[];
}

interface ExportRequest {
  readonly resourceSpans: readonly { readonly scopeSpans: readonly { readonly spans: readonly ReceivedSpan[] }[] }[];
}

const SERVER_SETUP = `
const require_ = require("node:module").createRequire(${JSON.stringify(repoPath("package.json"))});
const { context, propagation, trace } = require_("@opentelemetry/api");
const { TracerProvider, BatchSpanProcessor } = require_("@opentelemetry/sdk-trace");
const exporter = new (require_("@opentelemetry/exporter-trace-otlp-http").OTLPTraceExporter)();
context.setGlobalContextManager(new (require_("@opentelemetry/context-async-hooks").AsyncLocalStorageContextManager)());
propagation.setGlobalPropagator(new (require_("@opentelemetry/core").W3CTraceContextPropagator)());
const spanProcessors = [new BatchSpanProcessor({ exporter, scheduledDelayMillis: 20 })];
trace.setGlobalTracerProvider(new TracerProvider({ spanProcessors }));`;

async function startReceiver(context: TestContext): Promise<{ readonly url: string; readonly spans: readonly ReceivedSpan[] }> {
  const spans: ReceivedSpan[] = [];
  const server = createServer((request, response) => {
    void json(request).then((body) => {
      const { resourceSpans } = body as ExportRequest;
      spans.push(...resourceSpans.flatMap(({ scopeSpans }) => scopeSpans.flatMap((scope) => scope.spans)));
      response.writeHead(200, { "content-type": "application/json" }).end("{}");
    });
  }).listen(0, "127.0.0.1");
  await once(server, "listening");
  context.after(() => server.close().closeAllConnections());
  return { url: `http://127.0.0.1:${(server.address() as AddressInfo).port}/v1/traces`, spans };
}

test(
  "spans join the caller's trace across gRPC, and from a job's producer to its worker",
  { timeout: 120_000 },
  async (context) => {
    const { url, spans } = await startReceiver(context);
    const directory = temporaryDirectory();
    const setup = path.join(directory, "tracing.cjs");
    writeFileSync(setup, SERVER_SETUP);
    const environment = { NODE_OPTIONS: `--require ${JSON.stringify(setup)}`, OTEL_EXPORTER_OTLP_TRACES_ENDPOINT: url };
    const serveArgs = ["serve", "--data-dir", path.join(directory, "data"), "--listen-client-urls", "http://127.0.0.1:0"];
    const server = new CliProcess(context, serveArgs, { environment });
    const [, address = ""] = await server.waitForOutput(/clients(?: +|":")http:\/\/([^,\s"]+)/);
    await server.waitForOutput(/ready to serve client requests/);

    const exporter = new OTLPTraceExporter({ url });
    const provider = new TracerProvider({ spanProcessors: [new BatchSpanProcessor({ exporter, scheduledDelayMillis: 20 })] });
    contexts.setGlobalContextManager(new AsyncLocalStorageContextManager());
    propagation.setGlobalPropagator(new W3CTraceContextPropagator());
    trace.setGlobalTracerProvider(provider);
    const client = await connect({ endpoints: [address], timeoutMs: 30_000 });
    const engine = await Engine.open({ dataDir: "memory:" });
    const etcd = new Etcd3({ hosts: address });
    const traced = (name: string, work: (traceparent: string) => Promise<unknown>): Promise<unknown> =>
      trace.getTracer("test").startActiveSpan(name, (span) => {
        const { traceId, spanId } = span.spanContext();
        return work(`00-${traceId}-${spanId}-01`).finally(() => span.end());
      });
    const pathOf = (span: ReceivedSpan): string => {
      const parent = spans.find(({ spanId }) => spanId === span.parentSpanId);
      return span.parentSpanId ? `${parent === undefined ? "?" : pathOf(parent)} > ${span.name}` : span.name;
    };
    const expectSpan = async (expected: string): Promise<ReceivedSpan> => {
      await until(() => spans.some((span) => pathOf(span) === expected)).catch(() => assert.fail(spans.map(pathOf).join("\n")));
      return spans.find((span) => pathOf(span) === expected)!;
    };
    const attributeOf = ({ attributes }: ReceivedSpan, name: string): unknown =>
      attributes.find(({ key }) => key === name)?.value.stringValue;
    try {
      await client.delete("untraced");
      await Promise.all([traced("a", () => client.put("k", "secret")), traced("b", () => client.put("k", "secret"))]);
      await traced("c", () => client.get("k"));
      await expectSpan("a > d-engine put > d_engine.remote.Remote/write");
      await expectSpan("b > d-engine put > d_engine.remote.Remote/write");
      await expectSpan("c > d-engine get > d_engine.remote.Remote/read");

      await traced("d", () => client.withLock("l", () => {}));
      await expectSpan("d > d-engine acquire lock > d-engine put > d_engine.remote.Remote/write");
      await expectSpan("d > d-engine delete > d_engine.remote.Remote/write");

      await traced("embedded", () => engine.withLock("l", () => engine.increment("n", 0.5).catch(() => {})));
      assert.equal(attributeOf(await expectSpan("embedded > d-engine acquire lock"), "d_engine.lock.name"), "l");
      assert.equal(attributeOf(await expectSpan("embedded > d-engine increment"), "error.type"), "INVALID_ARGUMENT");

      await traced("etcd3", async (traceparent) => {
        const addHeader: Interceptor = (options, next) =>
          new InterceptingCall(next(options), {
            start: (metadata, listener, start) => {
              metadata.set("traceparent", traceparent);
              start(metadata, listener);
            },
          });
        await etcd
          .put("k")
          .value("secret")
          .options({ interceptors: [addHeader] });
        await fetch(`http://${address}/v3/kv/range`, { method: "POST", headers: { traceparent }, body: '{"key":"aw=="}' });
        await fetch(`http://${address}/v3/kv/compaction`, {
          method: "POST",
          headers: { traceparent },
          body: '{"revision":1000}',
        });
      });
      assert.equal(attributeOf(await expectSpan("etcd3 > etcdserverpb.KV/Put"), "rpc.status_code"), "OK");
      assert.equal(attributeOf(await expectSpan("etcd3 > etcdserverpb.KV/Compact"), "rpc.status_code"), "OUT_OF_RANGE");
      await expectSpan("etcd3 > etcdserverpb.KV/Range");

      const queue = client.queue("mail");
      queue.work(() => client.count({ prefix: "k" }));
      await traced("producer", () => queue.add({}, { name: "hello" }));
      assert.equal(attributeOf(await expectSpan("producer > send mail > process mail"), "d_engine.job.name"), "hello");
      await expectSpan("producer > send mail > process mail > d-engine count > d_engine.remote.Remote/range");

      await traced("startup", async () => {
        engine.schedule("nightly", { everyMs: 100 }, { onError: () => {} }, () => assert.fail("no printer"));
        engine.singleton("once", { ifReturned: "stop" }, () => engine.put("done", ""));
      });
      assert.equal((await expectSpan("schedule nightly")).status.message, "no printer");
      await expectSpan("singleton once > d-engine put");
      assert.ok(!spans.some((span) => pathOf(span).startsWith("d-engine") || JSON.stringify(span).includes("secret")));
    } finally {
      etcd.close();
      await Promise.all([client.close(), engine.close()]);
      await provider.shutdown();
    }
  },
);
