/** `check perf` runs a short write load against a cluster and reports whether it is fast enough. */
import { encodeText } from "../../host/text.ts";
import { messageOf } from "../../errors.ts";
import { OUTPUT_OPTION, printAnswer, type ProgramCommand } from "../command.ts";
import { EXIT, usageError } from "../exit.ts";
import { prefixRangeEnd } from "../key-range.ts";
import { pause } from "../pause.ts";
import { REMOTE_OPTIONS, withRemote } from "../remote.ts";

/** Maximum duration of a performance check, which keeps every latency sample in memory. */
const CHECK_PERF_SECONDS_MAX = 3_600;
/** Maximum concurrency of a performance check. More would measure queueing in the CLI. */
const CHECK_PERF_CLIENTS_MAX = 10_000;

const VALUE_BYTES = 256;
const BAR = 30;
/**
 * A p99 write latency above this is reported as "slow". For comparison, the election timeout is one
 * second, and a lease is renewed after a third of its TTL.
 */
const P99_MS_MAX = 100;
const SAMPLES_MAX = 1_000_000;
const FAILURE_PAUSE_MS = 50;

export const checkPerf: ProgramCommand = {
  spec: {
    name: "check perf",
    summary: "Measure write performance with small values, then delete them. Exits with status 1 if the cluster is too slow.",
    words: [],
    options: [
      { name: "seconds", kind: "number", help: "Duration of the test, in seconds. Default: 5" },
      { name: "clients", kind: "number", help: "Number of concurrent writes. Default: 50" },
      {
        name: "prefix",
        kind: "text",
        help: "Prefix for the test keys, which are deleted afterward. Default: d-engine/check-perf/",
      },
      OUTPUT_OPTION,
      ...REMOTE_OPTIONS,
    ],
  },
  run: async (line, world) => {
    const seconds = line.number("seconds") ?? 5;
    const clients = line.number("clients") ?? 50;
    if (seconds < 1 || seconds > CHECK_PERF_SECONDS_MAX)
      throw usageError(`--seconds must be from 1 to ${CHECK_PERF_SECONDS_MAX}`);
    if (clients < 1 || clients > CHECK_PERF_CLIENTS_MAX)
      throw usageError(`--clients must be from 1 to ${CHECK_PERF_CLIENTS_MAX}`);
    const prefix = encodeText(line.text("prefix") ?? "d-engine/check-perf/");
    if (prefix.length === 0) throw usageError("--prefix must not be empty: all keys under it are deleted after the test");
    return withRemote(line, world, async (remote) => {
      const range = { key: prefix, range_end: prefixRangeEnd(prefix) };
      const { count } = await remote.call("etcdserverpb.KV", "Range", { ...range, count_only: true });
      if (count > 0)
        throw usageError(`prefix already contains ${count} keys, which the test would delete: choose another with --prefix`);
      const tookMs = new Float64Array(SAMPLES_MAX);
      let writes = 0;
      let failures = 0;
      let firstFailure = "";
      const started = performance.now();
      const until = started + seconds * 1000;
      const value = new Uint8Array(VALUE_BYTES).fill(120);
      const bar = world.isTerminal.stderr
        ? setInterval(() => {
            const done = Math.min(1, (performance.now() - started) / (seconds * 1000));
            const filled = Math.round(done * BAR);
            process.stderr.write(
              `\r[${"#".repeat(filled)}${".".repeat(BAR - filled)}] ${Math.round(done * 100)} % ${writes} writes`,
            );
          }, 200)
        : undefined;
      const writer = async (client: number): Promise<void> => {
        const key = Uint8Array.from([...prefix, ...encodeText(String(client))]);
        while (performance.now() < until && !world.signal.aborted) {
          const before = performance.now();
          try {
            await remote.call("etcdserverpb.KV", "Put", { key, value });
            if (writes < SAMPLES_MAX) tookMs[writes] = performance.now() - before;
            writes += 1;
          } catch (error) {
            if (world.signal.aborted) return;
            failures += 1;
            firstFailure ||= messageOf(error);
            await pause(FAILURE_PAUSE_MS, world.signal);
          }
        }
      };
      try {
        await Promise.all(Array.from({ length: clients }, (_, client) => writer(client)));
      } finally {
        clearInterval(bar);
        if (bar !== undefined) process.stderr.write(`\r${" ".repeat(BAR + 40)}\r`);
      }
      const elapsed = (performance.now() - started) / 1000;
      await remote.call("etcdserverpb.KV", "DeleteRange", range, { signal: null });
      const sorted = tookMs.subarray(0, Math.min(writes, SAMPLES_MAX)).sort();
      const at = (share: number): number =>
        Math.round((sorted[Math.min(sorted.length - 1, Math.floor(sorted.length * share))] ?? 0) * 100) / 100;
      const found = { writesPerSecond: Math.round(writes / elapsed), p50Ms: at(0.5), p99Ms: at(0.99), maxMs: at(1), failures };
      const isSlow = writes === 0 || failures > 0 || found.p99Ms > P99_MS_MAX;
      await printAnswer(
        line,
        world,
        { ...found, pass: !isSlow },
        `${isSlow ? "SLOW" : "ok"}: ${found.writesPerSecond} writes per second with ${clients} clients; p50 ${found.p50Ms} ms, p99 ${found.p99Ms} ms, max ${found.maxMs} ms; ${failures} failed${firstFailure === "" ? "" : ` (${firstFailure})`}\n`,
      );
      return isSlow ? EXIT.no : EXIT.done;
    });
  },
};
