/** Entry point of `npm run evidence`. Runs the batches that have no result yet, and saves after each one. */
import { spawnSync } from "node:child_process";
import { randomInt } from "node:crypto";
import { existsSync, mkdirSync, readFileSync, renameSync, writeFileSync } from "node:fs";
import { availableParallelism, constants, cpus, type } from "node:os";
import path from "node:path";
import { parseArgs } from "node:util";
import { VERSION } from "../../src/version.ts";
import { repoPath, ROOT } from "../support/paths.ts";
import { git } from "../support/shipped-code.ts";
import { describeStatus, findChartedSoak, renderPage } from "./page.ts";
import { readSourceTree, type SourceTree } from "./part-sources.ts";
import { identifyPart, PARTS, type Part } from "./parts.ts";
import { addRow, addRun, compareRuns, isClean, pendingSpans, SIZE_PROFILES, type Results, type Run } from "./results.ts";
import { renderSoakCharts } from "./soak-charts.ts";
import { forgetPassedFiles } from "./tier-batch.ts";

/** The test runner has this many port ranges. */
const JOBS_MAX = 8;
const RESULTS_FILE = "results.json";
const REPORT_FILE = "report.md";

const USAGE = `usage: npm run evidence -- [OPTIONS]

Continues the campaign that is recorded in evidence/results.json, and writes evidence/report.md. Git ignores both.
It runs what is missing, and starts a part over if the code that it runs has changed.

  --profile NAME       short (the default) takes under two hours on two cores, and full about a day
  --only PART[=N],...  runs only these parts, in this order, each up to a total of N units
  --minutes M          stops after this time; unfinished batches are lost, and 0 only rewrites the report
  --jobs N             concurrent batches (default: one per core, at most ${JOBS_MAX})
  --retry              repeats the batches that failed; the report still lists their failures
  --reset              discards the selected parts' results for this code and profile
  --output DIRECTORY   keeps the results and the report there instead
  --no-install         uses only the peers that are already installed

Parts, with their short and full sizes:
${PARTS.short.map(({ name, size, units }, at) => `  ${name.padEnd(21)}${size} ${units}; ${PARTS.full[at]!.size} ${PARTS.full[at]!.units}`).join("\n")}

Exits with status 1 if a selected part has failed or skipped tests, and 2 if an option is invalid.
`;

function parseNumber(text: string, name: string, min: number, max: number): number {
  if (!/^\d+$/.test(text) || Number(text) < min || Number(text) > max)
    throw new RangeError(`${name} must be an integer from ${min} to ${max}, got "${text}"`);
  return Number(text);
}

function parseOptions() {
  const [text, flag] = [{ type: "string" }, { type: "boolean", default: false }] as const;
  const { values } = parseArgs({
    options: {
      profile: text,
      only: text,
      minutes: text,
      jobs: text,
      output: text,
      retry: flag,
      reset: flag,
      "no-install": flag,
      help: flag,
    },
  });
  const profile = SIZE_PROFILES.find((each) => each === (values.profile ?? "short"));
  if (profile === undefined) throw new RangeError(`--profile must be short or full, got "${values.profile}"`);
  const sizes = new Map<Part, number>();
  for (const item of values.only?.split(",") ?? PARTS[profile].map(({ name }) => name)) {
    const [name, size] = item.split("=");
    const part = PARTS[profile].find((each) => each.name === name);
    if (part === undefined) throw new RangeError(`--only: there is no part "${name}"`);
    sizes.set(part, size === undefined ? part.size : parseNumber(size, `the size of ${name}`, 1, part.size));
  }
  return {
    ...values,
    profile,
    sizes,
    output: values.output ?? repoPath("evidence"),
    jobs:
      values.jobs === undefined ? Math.min(JOBS_MAX, availableParallelism()) : parseNumber(values.jobs, "--jobs", 1, JOBS_MAX),
    deadlineMs:
      values.minutes === undefined ? Number.POSITIVE_INFINITY : parseNumber(values.minutes, "--minutes", 0, 10_000) * 60_000,
  };
}

/** Returns the recorded runs, compared with the working tree. */
function load(file: string, tree: SourceTree): Record<string, readonly Run[]> {
  const recorded = existsSync(file) ? (JSON.parse(readFileSync(file, "utf8")) as Results).parts : {};
  return Object.fromEntries(
    PARTS.short.map((part, at) => {
      const codes = { short: identifyPart(part, tree), full: identifyPart(PARTS.full[at]!, tree) };
      return [part.name, compareRuns(recorded[part.name] ?? [], codes)];
    }),
  );
}

function save(directory: string, results: Results): void {
  const file = path.join(directory, RESULTS_FILE);
  mkdirSync(path.join(directory, "charts"), { recursive: true });
  writeFileSync(`${file}.tmp`, `${JSON.stringify(results, undefined, 2)}\n`);
  renameSync(`${file}.tmp`, file);
  writeFileSync(path.join(directory, REPORT_FILE), renderPage(results));
  const samples = findChartedSoak(results.parts["soak"] ?? [])?.samples;
  for (const [name, svg] of Object.entries(samples === undefined ? {} : renderSoakCharts(samples)))
    writeFileSync(path.join(directory, "charts", `soak-${name}.svg`), svg);
}

async function run(options: ReturnType<typeof parseOptions>): Promise<number> {
  const { profile, sizes, output, deadlineMs } = options;
  const head = git("rev-parse", "--short=10", "HEAD");
  const isCommitted = git("status", "--porcelain") === "";
  const commit = isCommitted ? head : `${head} with uncommitted changes`;
  const tree = readSourceTree();
  if (options.reset && [...sizes.keys()].some(({ name }) => name === "tiers")) forgetPassedFiles();
  const parts = load(path.join(output, RESULTS_FILE), tree);
  const runs = new Map<Part, Run>();
  const queue = [...sizes].flatMap(([part, limit]) => {
    const { name, size, units, batchSize = 1 } = part;
    const isResumed = (each: Run): boolean => !each.isOlder && each.profile === profile;
    if (options.reset) parts[name] = parts[name]!.filter((each) => !isResumed(each));
    const [code, firstSeed] = [identifyPart(part, tree), randomInt(1e9, 2e9)];
    const fresh = { profile, version: VERSION, code, isOlder: false, size, units, firstSeed, rows: [] };
    runs.set(part, parts[name]!.find(isResumed) ?? fresh);
    return pendingSpans(runs.get(part)!.rows, { size: limit, batchSize, retries: options.retry }).map((span) => ({ part, span }));
  });
  const results = { version: VERSION, commit, parts };
  save(output, results);

  const machine = `${type()} on ${availableParallelism()} cores (${cpus()[0]?.model.trim()}), Node.js ${process.versions.node}`;
  const peers = new Set(queue.flatMap(({ part }) => part.peers ?? []));
  // A peer that cannot be installed shows up as skipped tests.
  if (peers.size > 0 && deadlineMs > 0 && !options["no-install"])
    spawnSync("bash", ["scripts/install-peers.sh", ...peers], { cwd: ROOT, stdio: "inherit" });

  const exclusive = new Set<Part>();
  const drain = async (slot: number, isAlone: boolean): Promise<void> => {
    while (performance.now() < deadlineMs) {
      const next = queue.findIndex(({ part }) => !exclusive.has(part) && (isAlone || part.runsAlone !== true));
      if (next === -1) return;
      const { part, span } = queue.splice(next, 1)[0]!;
      const { firstSeed, code } = runs.get(part)!;
      const startedMs = performance.now();
      if (part.isSerial === true) exclusive.add(part);
      const outcome = await part.run({ ...span, seed: firstSeed + span.from }, { slot, deadlineMs });
      exclusive.delete(part);
      if (outcome === undefined) return;
      if (identifyPart(part, readSourceTree()) !== code)
        throw new Error(`the code of ${part.name} changed while it ran; run the command again to resume`);
      const seconds = Math.round((performance.now() - startedMs) / 1_000);
      const environment = [machine, ...(part.versions?.() ?? [])].join(", ");
      const date = new Date().toISOString().slice(0, 10);
      const rows = addRow(runs.get(part)!.rows, { ...span, commit, date, environment, seconds, ...outcome });
      const updated = { ...runs.get(part)!, rows };
      runs.set(part, updated);
      parts[part.name] = addRun(parts[part.name]!, updated);
      save(output, results);
      process.stdout.write(`${part.name} (${seconds} s): ${describeStatus(updated).replaceAll("*", "")}\n`);
    }
  };
  await Promise.all(Array.from({ length: options.jobs }, (_, slot) => drain(slot, false)));
  await drain(0, true);

  process.stdout.write(`\nWrote ${path.join(output, REPORT_FILE)}\n`);
  for (const [{ name }, each] of runs) process.stdout.write(`  ${name.padEnd(15)}${describeStatus(each).replaceAll("*", "")}\n`);
  const rows = [...runs.values()].flatMap((each) => each.rows);
  return rows.every((row) => row.isSuperseded === true || isClean(row)) ? 0 : 1;
}

async function main(): Promise<number> {
  let options;
  try {
    options = parseOptions();
  } catch (error) {
    process.stderr.write(`${(error as Error).message}\n\n${USAGE}`);
    return 2;
  }
  if (!options.help) return run(options);
  process.stdout.write(USAGE);
  return 0;
}

// The running batches are killed on exit.
for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"] as const)
  process.on(signal, () => process.exit(128 + constants.signals[signal]));
process.exitCode = await main();
