/** Entry point of `npm run soak`. Prints a timeline and a sample per minute, and then the result as one line of JSON. */
import { parseArgs } from "node:util";
import { runSoak, soakUnavailableReason } from "./replica-soak.ts";
import { checkLevels } from "./soak-checks.ts";

/** A shorter soak is still filling its history when it ends. */
const LEVEL_MINUTES_MIN = 120;

const { values } = parseArgs({ options: { minutes: { type: "string", default: String(LEVEL_MINUTES_MIN) } } });
const minutes = Number(values.minutes);
const problem = Number.isInteger(minutes) && minutes > 0 ? soakUnavailableReason() : "--minutes must be a positive integer";
if (problem !== false) {
  process.stderr.write(`npm run soak: ${problem}\n`);
  process.exit(2);
}

for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => process.exit(130));
const result = await runSoak({
  sampleCount: minutes,
  sampleMs: 60_000,
  killEveryMs: 180_000,
  onSample: ({ minute, memory, disk, p99Ms, kills }) => {
    const latencies = Object.entries(p99Ms).map(([call, ms]) => `${call} ${ms}`);
    const figures = `memory ${memory.join(", ")} MiB; disk ${disk.join(", ")} MiB; p99 of a ${latencies.join(", ")} ms`;
    process.stderr.write(`minute ${minute}: ${figures}${kills > 0 ? "; a replica was killed" : ""}\n`);
  },
  onLog: (line) => process.stderr.write(`  ${line}\n`),
});
for (const { cause, isExcused, errors, timeline } of result.incidents) {
  const counts = Object.entries(errors).map(([name, count]) => `${count} × ${name}`);
  const lines = [`${isExcused ? "Explained" : "Not excused"}: ${cause}`, ...counts, ...timeline];
  process.stderr.write(`${lines.join("\n  ")}\n`);
}
const failures = [...result.failures, ...(minutes < LEVEL_MINUTES_MIN ? [] : checkLevels(result.samples))];
process.stdout.write(`${JSON.stringify({ ...result, failures })}\n`);
process.exitCode = failures.length === 0 ? 0 : 1;
