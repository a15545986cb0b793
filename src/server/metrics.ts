/**
 * The /metrics endpoint: engine, process and RPC metrics, under etcd's names where dashboards
 * expect them. Calls are counted as they run.
 */
import { setTimeout } from "node:timers/promises";
import type { Backend } from "./grpc/backend.ts";
import type { ServedMethod } from "./grpc/handlers.ts";
import { counter, gauge, histogram, infoGauge, metric } from "../engine/metrics/prometheus-format.ts";
import { ETCD_CLUSTER_VERSION, ETCD_VERSION } from "./grpc/versions.ts";
import { Total, type CallCounters } from "./call-counters.ts";
import { instrumentMethod } from "./instrumentation.ts";
import { countOpenFiles, maxOpenFiles } from "../host/files/node-open-files.ts";
import { encodeText } from "../host/text.ts";
import { GrpcStatus } from "../rpc/grpc/status.ts";

/**
 * Pause between renderings of /metrics. Rendering takes a few milliseconds and anyone may request
 * it, so the pause limits its share of the thread.
 */
const METRICS_RENDER_PAUSE_MS = 20;
const GRPC_TYPES = { unary: "unary", serverStream: "server_stream", bidi: "bidi_stream" };

/** gRPC status code names, as the Go implementation spells them in metrics. */
const CODE_NAMES = Object.keys(GrpcStatus).map((name) => {
  if (name === "OK") return name;
  return name === "CANCELLED"
    ? "Canceled"
    : name.toLowerCase().replaceAll(/(?:^|_)(.)/g, (_, first: string) => first.toUpperCase());
});
const TOTALS = [
  [Total.receivedBytes, "etcd_network_client_grpc_received_bytes_total", "Total number of message bytes received from clients."],
  [Total.sentBytes, "etcd_network_client_grpc_sent_bytes_total", "Total number of message bytes sent to clients."],
  [Total.evictions, "d_engine_unauthenticated_evictions_total", "Unauthenticated requests and connections that were evicted."],
  [Total.dashboardCalls, "d_engine_dashboard_calls_total", "Total number of calls from the dashboard."],
] as const;

export class Metrics {
  readonly #counters: CallCounters;
  /** Labels per method, in counter order. */
  readonly #labels: Readonly<Record<string, string>>[] = [];
  readonly #backend: Backend;
  readonly #isOpen: boolean;
  #currentRender: Promise<unknown> = Promise.resolve();
  #nextRender: Promise<Uint8Array> | undefined;

  /**
   * `counters` must have a slot for every method passed to instrument(). All server threads must
   * register methods in the same order. With open access, private metrics are omitted while auth is enabled.
   */
  constructor(backend: Backend, counters: CallCounters, access: "open" | "user" | "root") {
    this.#isOpen = access === "open";
    this.#backend = backend;
    this.#counters = counters;
  }

  instrument(served: ServedMethod): ServedMethod {
    const [, service = "", name = ""] = served.method.path.split("/");
    const methodIndex = this.#labels.push({ grpc_type: GRPC_TYPES[served.kind], grpc_service: service, grpc_method: name }) - 1;
    return instrumentMethod(served, methodIndex, this.#counters);
  }

  /**
   * Returns the response of /metrics. Concurrent scrapes share one rendering, which starts after the
   * last of them has arrived. At most one runs at a time, because anyone can request it.
   */
  render(): Promise<Uint8Array> {
    this.#nextRender ??= this.#currentRender.then(() => {
      this.#nextRender = undefined;
      const rendered = this.#render();
      this.#currentRender = rendered.then(() => setTimeout(METRICS_RENDER_PAUSE_MS, undefined, { ref: false })).catch(() => {});
      return rendered;
    });
    return this.#nextRender;
  }

  async #render(): Promise<Uint8Array> {
    const { publicText, privateText } = await this.#backend.internals.scrape();
    const { authStore, isAuthStateUnknown } = this.#backend.authCache;
    const hidesPrivate = this.#isOpen && (authStore.isEnabled || isAuthStateUnknown);
    return encodeText([publicText, hidesPrivate ? "" : privateText, ...processMetrics(), ...this.#callMetrics()].join(""));
  }

  #callMetrics(): string[] {
    const counters = this.#counters;
    const started = this.#labels.map((labels, method) => ({ labels, value: counters.getStarted(method) }));
    // Export every code, even at zero. A series that first appeared with a failure would not show
    // that failure in its rate.
    const handled = this.#labels.flatMap((labels, method) =>
      CODE_NAMES.map((grpc_code, code) => ({ labels: { ...labels, grpc_code }, value: counters.getHandled(method, code) })),
    );
    const name = "grpc_server_handling_seconds";
    const durations = this.#labels.flatMap((labels, method) => {
      const latency = counters.getLatency(method);
      return latency.count === 0 ? [] : histogram(name, latency, labels);
    });
    return [
      ...TOTALS.map(([total, totalName, help]) => counter(totalName, help, counters.getTotal(total))),
      metric("counter", "grpc_server_started_total", "Total number of RPCs started on the server.", started),
      metric("counter", "grpc_server_handled_total", "Total number of RPCs completed on the server, by status code.", handled),
      metric("histogram", name, "Latency of unary RPCs in seconds, by method.", durations),
    ];
  }
}

function processMetrics(): string[] {
  const { user, system } = process.cpuUsage();
  const startedAt = Math.round(performance.timeOrigin / 1e3);
  return [
    infoGauge("etcd_server_version", "Version of the etcd API, in the server_version label. Always 1.", {
      server_version: ETCD_VERSION,
    }),
    infoGauge("etcd_cluster_version", "Cluster version of the etcd API, in the cluster_version label. Always 1.", {
      cluster_version: ETCD_CLUSTER_VERSION,
    }),
    gauge("process_resident_memory_bytes", "Resident memory size in bytes.", process.memoryUsage.rss()),
    counter("process_cpu_seconds_total", "Total user and system CPU time spent in seconds.", (user + system) / 1e6),
    gauge("process_start_time_seconds", "Start time of the process since the Unix epoch in seconds.", startedAt),
    ...["process_open_fds", "os_fd_used"].map((name) => gauge(name, "Number of open file descriptors.", countOpenFiles())),
    ...["process_max_fds", "os_fd_limit"].map((name) => gauge(name, "Maximum number of open file descriptors.", maxOpenFiles())),
  ];
}
