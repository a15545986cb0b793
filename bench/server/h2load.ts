/** Generates load with h2load from one pre-encoded gRPC message, identically for etcd and d-engine. */
import { execFile } from "node:child_process";
import { readFileSync, rmSync, writeFileSync } from "node:fs";
import path from "node:path";

/** Warm-up time, as a fraction of the measured time. */
const WARM_UP_SHARE = 1 / 3;

export interface Load {
  readonly port: number;
  /** For example "/etcdserverpb.KV/Put". */
  readonly method: string;
  /** The message, without gRPC's five-byte prefix. */
  readonly message: Uint8Array;
  readonly connections: number;
  /** Concurrent calls per connection. */
  readonly streams: number;
  readonly seconds: number;
  /** Calls per second across all connections. If absent, h2load sends as fast as it can. */
  readonly offeredPerSecond?: number;
  /**
   * Measures throughput only. To record latency, h2load logs a line per call, which takes a third
   * of its time. On a small machine, that time comes at the server's expense.
   */
  readonly throughputOnly?: boolean;
}

export interface H2loadResult {
  readonly perSecond: number;
  readonly calls: number;
  readonly p50Us: number;
  readonly p99Us: number;
  readonly p999Us: number;
}

/**
 * Rejects if a call failed at the HTTP level. gRPC-level failures go unnoticed, so the caller must
 * detect them by inspecting the data.
 */
export async function runH2load(directory: string, load: Load): Promise<H2loadResult> {
  const body = path.join(directory, "body");
  const log = path.join(directory, "calls");
  const framed = new Uint8Array(5 + load.message.length);
  new DataView(framed.buffer).setUint32(1, load.message.length);
  framed.set(load.message, 5);
  writeFileSync(body, framed);
  rmSync(log, { force: true });
  const args = [
    "-c",
    String(load.connections),
    "-m",
    String(load.streams),
    "-D",
    `${Math.round(load.seconds * 1000)}ms`,
    "--warm-up-time",
    `${Math.round(load.seconds * WARM_UP_SHARE * 1000)}ms`,
    "-w",
    "24",
    "-W",
    "28",
  ];
  args.push("-d", body, "-H", "content-type: application/grpc", "-H", "te: trailers");
  if (load.throughputOnly !== true) args.push(`--log-file=${log}`);
  if (load.offeredPerSecond !== undefined)
    args.push("--rps", String(Math.max(1, Math.round(load.offeredPerSecond / load.connections))));
  args.push(`http://127.0.0.1:${load.port}${load.method}`);
  const output = await new Promise<string>((resolve, reject) => {
    execFile("h2load", args, { encoding: "latin1", maxBuffer: 1 << 26 }, (error, stdout) => {
      if (error === null) resolve(stdout);
      else reject(new Error(`h2load: ${error.message}\n${stdout}`));
    });
  });
  const failed = /requests: .* ([0-9]+) failed, ([0-9]+) errored, ([0-9]+) timeout/.exec(output);
  if (failed === null || failed.slice(1).some((count) => count !== "0")) throw new Error(`h2load: ${output}`);
  const calls = Number(/requests: ([0-9]+) total/.exec(output)?.[1] ?? Number.NaN);
  const perSecond = calls / load.seconds;
  if (load.throughputOnly === true) return { perSecond, calls, p50Us: Number.NaN, p99Us: Number.NaN, p999Us: Number.NaN };
  const durations: number[] = [];
  let incomplete = 0;
  for (const line of readFileSync(log, "latin1").split("\n")) {
    const [, status, duration] = line.split("\t");
    if (status === "200") durations.push(Number(duration));
    // Calls still in flight at the end have no status.
    else if (status === "0") incomplete += 1;
    else if (status !== undefined) throw new Error(`h2load received HTTP status ${status}`);
  }
  if (incomplete > load.connections * load.streams) throw new Error(`h2load: ${incomplete} calls got no response`);
  const sorted = Float64Array.from(durations).sort();
  const percentile = (fraction: number): number =>
    sorted[Math.min(sorted.length - 1, Math.floor(sorted.length * fraction))] ?? Number.NaN;
  return { perSecond, calls, p50Us: percentile(0.5), p99Us: percentile(0.99), p999Us: percentile(0.999) };
}
