/**
 * The metrics of /metrics: those of the engine, of the process, and of the server's calls. They have
 * etcd's names where dashboards expect them. Calls are counted while they run.
 */
import { readdirSync } from "node:fs";
import { setTimeout } from "node:timers/promises";
import type { Backend, ServedMethod } from "../api/index.ts";
import { counter, gauge, histogram, labelled, metric, METRICS_CONTENT_TYPE } from "../client/metrics/metrics-text.ts";
import { ETCD_CLUSTER_VERSION, ETCD_VERSION } from "../api/versions.ts";
import type { CallCounts } from "./call-counts.ts";
import { CODE_NAMES, countedMethod } from "./counted-calls.ts";
import { openFilesMax } from "./open-files.ts";

const TYPES: Readonly<Record<ServedMethod["kind"], string>> = {
  unary: "unary",
  serverStream: "server_stream",
  bidi: "bidi_stream",
};

/** Rendering takes a few milliseconds. The pause limits its share of the thread. */
const RENDER_PAUSE_MS = 20;

interface Labels {
  readonly grpc_type: string;
  readonly grpc_service: string;
  readonly grpc_method: string;
}

/** The metrics of one server. */
export class Metrics {
  readonly contentType: string = METRICS_CONTENT_TYPE;
  readonly #counts: CallCounts;
  /** The labels of each method, in the order in which the methods are counted. */
  readonly #labels: Labels[] = [];
  readonly #backend: Backend;
  #running: Promise<unknown> = Promise.resolve();
  #next: Promise<Uint8Array> | undefined;

  /**
   * `counts` must have a place for each method that counted() is called with. Every front end must
   * call it in the same order.
   */
  constructor(backend: Backend, counts: CallCounts) {
    this.#backend = backend;
    this.#counts = counts;
  }

  /** Returns the method with its calls counted. */
  counted(served: ServedMethod): ServedMethod {
    const [, service = "", name = ""] = served.method.path.split("/");
    const number = this.#labels.push({ grpc_type: TYPES[served.kind], grpc_service: service, grpc_method: name }) - 1;
    return countedMethod(served, number, this.#counts);
  }

  /**
   * Returns the response of /metrics. Concurrent scrapes share one rendering, which starts after the
   * last of them has arrived. At most one runs at a time, because anybody may ask for it.
   */
  render(): Promise<Uint8Array> {
    this.#next ??= this.#running.then(() => {
      this.#next = undefined;
      const rendered = this.#render();
      this.#running = rendered.then(() => setTimeout(RENDER_PAUSE_MS, undefined, { ref: false })).catch(() => {});
      return rendered;
    });
    return this.#next;
  }

  async #render(): Promise<Uint8Array> {
    const text = [await this.#backend.client.metrics(), ...processMetrics(), ...this.#callMetrics()].join("");
    return new TextEncoder().encode(text);
  }

  /** Counts an unauthenticated request or connection that was evicted. */
  onEvicted(): void {
    this.#counts.evicted();
  }

  #callMetrics(): string[] {
    const counts = this.#counts;
    const started = this.#labels.map((labels, method) => ({ labels: { ...labels }, value: counts.startedOf(method) }));
    // All codes are listed, also those that did not occur. If a series began with its first
    // failure, there would be no rate that shows the failure.
    const handled = this.#labels.flatMap((labels, method) =>
      CODE_NAMES.map((grpc_code, code) => ({ labels: { ...labels, grpc_code }, value: counts.handledOf(method, code) })),
    );
    const name = "grpc_server_handling_seconds";
    const durations = this.#labels.flatMap((labels, method) => {
      const times = counts.timesOf(method);
      return times.count === 0 ? [] : histogram(name, times, { ...labels });
    });
    const { receivedBytes, sentBytes } = counts;
    return [
      counter("etcd_network_client_grpc_received_bytes_total", "Bytes of messages that came from clients.", receivedBytes),
      counter("etcd_network_client_grpc_sent_bytes_total", "Bytes of messages that were sent to clients.", sentBytes),
      counter(
        "d_engine_unauthenticated_evictions_total",
        "Unauthenticated requests and connections that were evicted.",
        counts.evictions,
      ),
      metric("counter", "grpc_server_started_total", "Calls that have begun.", started),
      metric("counter", "grpc_server_handled_total", "Calls that have ended, by their code.", handled),
      metric("histogram", name, "How long the unary calls of each method took.", durations),
    ];
  }
}

function processMetrics(): string[] {
  const { user, system } = process.cpuUsage();
  const startedAt = Math.round(performance.timeOrigin / 1e3);
  return [
    labelled("etcd_server_version", "Always 1. The label names the version of etcd's API.", { server_version: ETCD_VERSION }),
    labelled("etcd_cluster_version", "Always 1. The label names the cluster's version of etcd's API.", {
      cluster_version: ETCD_CLUSTER_VERSION,
    }),
    gauge("process_resident_memory_bytes", "The resident memory of the process, in bytes.", process.memoryUsage.rss()),
    counter("process_cpu_seconds_total", "The processor time of the process, in seconds.", (user + system) / 1e6),
    gauge("process_start_time_seconds", "When the process began, in seconds since 1970.", startedAt),
    ...["process_open_fds", "os_fd_used"].map((name) => gauge(name, "File descriptors that are open.", openFiles())),
    ...["process_max_fds", "os_fd_limit"].map((name) => gauge(name, "File descriptors that may be open.", openFilesMax())),
  ];
}

/** Returns undefined if the system does not say. */
function openFiles(): number | undefined {
  try {
    // One is subtracted for the descriptor that reading the directory takes.
    return readdirSync("/proc/self/fd").length - 1;
  } catch {
    return undefined;
  }
}
