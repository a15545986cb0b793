/** `check deployment` tries a store and a network before a cluster exists, and `check perf` whether a cluster is fast enough. */
import { encodeText } from "../../host/text.ts";
import { messageOf } from "../../errors.ts";
import { parseInteger, defineCommand, type CliCommand } from "../command.ts";
import { usageError, EXIT } from "../exit.ts";
import { prefixRangeEnd } from "../key-range.ts";
import { remoteCommand, withRemote } from "../remote.ts";
import { abortableSleep, withTimeoutSignal } from "../waiting.ts";
import { CHECK_PERF_RETRY_MS, CHECK_PERF_SECONDS_DEFAULT, CHECK_PERF_CLIENTS_DEFAULT } from "../limits.ts";

/** Maximum duration of a performance check, which keeps every latency sample in memory. */
const CHECK_PERF_SECONDS_MAX = 3_600;
/** Maximum concurrency of a performance check. More would measure queueing in the CLI. */
const CHECK_PERF_CLIENTS_MAX = 10_000;
/**
 * Size of the values that `check perf` writes. They are small, so that the test measures commit
 * latency and not bandwidth.
 */
const CHECK_PERF_VALUE_BYTES = 256;
/**
 * A p99 write latency above this is reported as slow. For comparison, the election timeout is one
 * second, and a lease is renewed after a third of its TTL.
 */
const CHECK_PERF_P99_MS_MAX = 100;
/** Maximum number of latency samples. They are stored in a preallocated array of 8 bytes each. */
const CHECK_PERF_SAMPLES_MAX = 1_000_000;
const PROGRESS_BAR_WIDTH = 30;

export const checkDeployment: CliCommand = defineCommand("check deployment")
  .description("Test the stores and the peer port that the D_ENGINE_ variables name. It needs no cluster, and starts none.")
  .option("--wait <time>", "For this long, also try to reach every other machine that runs this check with the same store")
  .option("--outbox <url>", "Require an outbox to work in this database. Default: test the store, if it is a database")
  .runs(async (line, io) => {
    const signal = line.has("wait") ? withTimeoutSignal(io.signal, line.durationMs("wait")!) : undefined;
    const { checkReplica } = await import("../deployment-check.ts");
    const options = { stop: signal, outboxUrl: line.text("outbox") };
    for await (const step of checkReplica(io.environment, options)) await io.print(`ok: ${step}\n`);
    return EXIT.ok;
  });

export const checkPerf: CliCommand = remoteCommand("check perf")
  .description("Measure write performance with small values, then delete them. Exits with status 1 if the cluster is too slow.")
  .option("--seconds <n>", `Duration of the test, in seconds. Default: ${CHECK_PERF_SECONDS_DEFAULT}`, parseInteger)
  .option("--clients <n>", `Number of concurrent writes. Default: ${CHECK_PERF_CLIENTS_DEFAULT}`, parseInteger)
  .option("--prefix <prefix>", "Prefix for the test keys, which are deleted afterward. Default: d-engine/check-perf/")
  .runs(async (remote, line, io) => {
    const seconds = line.number("seconds", { min: 1, max: CHECK_PERF_SECONDS_MAX }) ?? CHECK_PERF_SECONDS_DEFAULT;
    const clients = line.number("clients", { min: 1, max: CHECK_PERF_CLIENTS_MAX }) ?? CHECK_PERF_CLIENTS_DEFAULT;
    const prefix = encodeText(line.text("prefix") ?? "d-engine/check-perf/");
    if (prefix.length === 0) throw usageError("--prefix must not be empty: all keys under it are deleted after the test");
    const range = { key: prefix, range_end: prefixRangeEnd(prefix) };
    const { count } = await remote.call("etcdserverpb.KV", "Range", { ...range, count_only: true });
    if (count > 0)
      throw usageError(`prefix already contains ${count} keys, which the test would delete: choose another with --prefix`);
    const latenciesMs = new Float64Array(CHECK_PERF_SAMPLES_MAX);
    let writes = 0;
    let failures = 0;
    let firstFailure = "";
    const startedAt = performance.now();
    const deadline = startedAt + seconds * 1000;
    const value = new Uint8Array(CHECK_PERF_VALUE_BYTES).fill(120);
    const drawProgress = (): void => {
      const progress = Math.min(1, (performance.now() - startedAt) / (seconds * 1000));
      const bar = "#".repeat(Math.round(progress * PROGRESS_BAR_WIDTH)).padEnd(PROGRESS_BAR_WIDTH, ".");
      io.redrawStderr?.(`[${bar}] ${Math.round(progress * 100)} % ${writes} writes`);
    };
    const writer = async (client: number): Promise<void> => {
      const key = Uint8Array.from([...prefix, ...encodeText(String(client))]);
      while (performance.now() < deadline && !io.signal.aborted) {
        const sentAt = performance.now();
        try {
          await remote.call("etcdserverpb.KV", "Put", { key, value });
          if (writes < CHECK_PERF_SAMPLES_MAX) latenciesMs[writes] = performance.now() - sentAt;
          writes += 1;
        } catch (error) {
          if (io.signal.aborted) return;
          failures += 1;
          firstFailure ||= messageOf(error);
          await abortableSleep(CHECK_PERF_RETRY_MS, io.signal);
        }
      }
    };
    const progressTimer = setInterval(drawProgress, 200);
    await Promise.all(Array.from({ length: clients }, (_, client) => writer(client)));
    clearInterval(progressTimer);
    for (const text of [" ".repeat(PROGRESS_BAR_WIDTH + 40), ""]) io.redrawStderr?.(text);
    const elapsed = (performance.now() - startedAt) / 1000;
    // The keys are deleted even after an interruption.
    const uninterruptible = { environment: io.environment, signal: new AbortController().signal };
    await withRemote(line, uninterruptible, (cleaner) => cleaner.call("etcdserverpb.KV", "DeleteRange", range));
    const sorted = latenciesMs.subarray(0, Math.min(writes, CHECK_PERF_SAMPLES_MAX)).sort();
    const percentile = (fraction: number): number =>
      Math.round((sorted[Math.min(sorted.length - 1, Math.floor(sorted.length * fraction))] ?? 0) * 100) / 100;
    const stats = {
      writesPerSecond: Math.round(writes / elapsed),
      p50Ms: percentile(0.5),
      p99Ms: percentile(0.99),
      maxMs: percentile(1),
      failures,
    };
    const isSlow = writes === 0 || failures > 0 || stats.p99Ms > CHECK_PERF_P99_MS_MAX;
    const throughput = `${stats.writesPerSecond} writes per second with ${clients} clients`;
    const latency = `p50 ${stats.p50Ms} ms, p99 ${stats.p99Ms} ms, max ${stats.maxMs} ms`;
    const cause = firstFailure === "" ? "" : ` (${firstFailure})`;
    return {
      json: { ...stats, pass: !isSlow },
      text: `${isSlow ? "SLOW" : "ok"}: ${throughput}; ${latency}; ${failures} failed${cause}\n`,
      isNegative: isSlow,
    };
  });
