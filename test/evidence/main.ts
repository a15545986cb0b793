/** Entry point of `npm run evidence`. Runs the batches that have no result yet, and saves after each one. */
import { spawnSync } from "node:child_process";
import { randomInt } from "node:crypto";
import { existsSync, mkdirSync, readFileSync, renameSync, writeFileSync } from "node:fs";
import { availableParallelism, constants, cpus, type } from "node:os";
import path from "node:path";
import { parseArgs } from "node:util";
import { repoPath, ROOT } from "../support/paths.ts";
import { git, identifyShippedCode } from "../support/shipped-code.ts";
import { describeStatus, renderPage } from "./page.ts";
import { PARTS, type Part } from "./parts.ts";
import { addRow, isClean, pendingSpans, type PartResults, type Results } from "./results.ts";
import { renderSoakCharts } from "./soak-charts.ts";

/** The test runner has this many port ranges. */
const JOBS_MAX = 8;

const USAGE = `usage: npm run evidence -- [OPTIONS]

Continues the campaign that is recorded in docs/evidence.json, and writes docs/evidence.md.
All its results are from one version of the shipped code.

  --only PART[=N],...  runs only these parts, in this order, each up to a total of N units
  --minutes M          stops after this time; 0 only rewrites the page
  --jobs N             concurrent batches (default: one per core, at most ${JOBS_MAX})
  --retry              repeats the batches that failed; the page still lists their failures
  --reset              discards the selected parts' results, or all if the shipped code has changed
  --output DIRECTORY   keeps its files there instead of in docs
  --no-install         uses only the peers that are already installed

Parts:
${PARTS.map(({ name, size, units }) => `  ${name.padEnd(21)}${units}: ${size}`).join("\n")}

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
    options: { only: text, minutes: text, jobs: text, output: text, retry: flag, reset: flag, "no-install": flag, help: flag },
  });
  const sizes = new Map<Part, number>();
  for (const item of values.only?.split(",") ?? PARTS.map(({ name }) => name)) {
    const [name, size] = item.split("=");
    const part = PARTS.find((each) => each.name === name);
    if (part === undefined) throw new RangeError(`--only: there is no part "${name}"`);
    sizes.set(part, size === undefined ? part.size : parseNumber(size, `the size of ${name}`, 1, part.size));
  }
  return {
    ...values,
    sizes,
    output: values.output ?? repoPath("docs"),
    jobs:
      values.jobs === undefined ? Math.min(JOBS_MAX, availableParallelism()) : parseNumber(values.jobs, "--jobs", 1, JOBS_MAX),
    deadlineMs:
      values.minutes === undefined ? Number.POSITIVE_INFINITY : parseNumber(values.minutes, "--minutes", 0, 10_000) * 60_000,
  };
}

/** Everything but the campaign's own output. */
const SOURCES = ["--", ".", ":!docs/evidence.*", ":!docs/charts"];

/** Throws a RangeError if new results would mix with those of other code. */
function load({ output, reset, deadlineMs }: ReturnType<typeof parseOptions>): Results {
  const file = path.join(output, "evidence.json");
  const recorded = existsSync(file) ? (JSON.parse(readFileSync(file, "utf8")) as Results) : undefined;
  const { version, source } = identifyShippedCode();
  if (recorded?.source === source || (recorded !== undefined && deadlineMs === 0 && !reset)) return recorded;
  if (recorded !== undefined && !reset)
    throw new RangeError(
      "the shipped code has changed. Add the bugs that the campaign found to track-record.ts, and use --reset",
    );
  return { version, source, parts: {} };
}

function save(directory: string, results: Results): void {
  const file = path.join(directory, "evidence.json");
  mkdirSync(path.join(directory, "charts"), { recursive: true });
  writeFileSync(`${file}.tmp`, `${JSON.stringify(results, undefined, 2)}\n`);
  renameSync(`${file}.tmp`, file);
  writeFileSync(path.join(directory, "evidence.md"), renderPage(results));
  const samples = results.parts["soak"]?.rows.at(-1)?.samples;
  for (const [name, svg] of Object.entries(samples === undefined ? {} : renderSoakCharts(samples)))
    writeFileSync(path.join(directory, "charts", `soak-${name}.svg`), svg);
}

async function run(options: ReturnType<typeof parseOptions>, campaign: Results): Promise<number> {
  const { sizes, output, deadlineMs } = options;
  const results: Record<string, PartResults> = { ...campaign.parts };
  const queue = [...sizes].flatMap(([part, size]) => {
    if (options.reset || results[part.name] === undefined) results[part.name] = { firstSeed: randomInt(1e9, 2e9), rows: [] };
    return pendingSpans(results[part.name]!.rows, { size, batchSize: part.batchSize ?? 1, retries: options.retry }).map(
      (span) => ({ part, span }),
    );
  });
  save(output, { ...campaign, parts: results });

  const head = git("rev-parse", "--short=10", "HEAD");
  const commit = git("status", "--porcelain", ...SOURCES) === "" ? head : `${head} with uncommitted changes`;
  const changes = git("diff", head, ...SOURCES);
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
      const { firstSeed } = results[part.name]!;
      const startedMs = performance.now();
      if (part.isSerial === true) exclusive.add(part);
      const outcome = await part.run({ ...span, seed: firstSeed + span.from }, { slot, deadlineMs });
      exclusive.delete(part);
      if (outcome === undefined) return;
      if (git("diff", head, ...SOURCES) !== changes)
        throw new Error("the sources changed during the campaign; run it again to resume");
      const seconds = Math.round((performance.now() - startedMs) / 1_000);
      const environment = [machine, ...(part.versions?.() ?? [])].join(", ");
      const date = new Date().toISOString().slice(0, 10);
      const rows = addRow(results[part.name]!.rows, { ...span, commit, date, environment, seconds, ...outcome });
      results[part.name] = { firstSeed, rows };
      save(output, { ...campaign, parts: results });
      process.stdout.write(`${part.name} (${seconds} s): ${describeStatus(part, rows).replaceAll("*", "")}\n`);
    }
  };
  await Promise.all(Array.from({ length: options.jobs }, (_, slot) => drain(slot, false)));
  await drain(0, true);

  process.stdout.write(`\nWrote ${path.join(output, "evidence.md")}\n`);
  for (const part of PARTS)
    process.stdout.write(
      `  ${part.name.padEnd(15)}${describeStatus(part, results[part.name]?.rows ?? []).replaceAll("*", "")}\n`,
    );
  const rows = [...sizes.keys()].flatMap(({ name }) => results[name]!.rows);
  return rows.every((row) => row.isSuperseded === true || isClean(row)) ? 0 : 1;
}

async function main(): Promise<number> {
  let options, campaign;
  try {
    options = parseOptions();
    if (!options.help) campaign = load(options);
  } catch (error) {
    process.stderr.write(`${(error as Error).message}\n\n${USAGE}`);
    return 2;
  }
  if (campaign !== undefined) return run(options, campaign);
  process.stdout.write(USAGE);
  return 0;
}

// The running batches are killed on exit.
for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"] as const)
  process.on(signal, () => process.exit(128 + constants.signals[signal]));
process.exitCode = await main();
