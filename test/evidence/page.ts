/** Renders the campaign's report from the recorded results. */
import { measureGrowth, type Sample } from "../chaos/soak/soak-checks.ts";
import { PARTS, type Part } from "./parts.ts";
import { countDone, sumCounts, type Counts, type Results, type Row, type Run } from "./results.ts";
import { SOAK_CHARTS } from "./soak-charts.ts";
import { AREAS, TRACK_RECORD } from "./track-record.ts";

const number = (value: number): string => value.toLocaleString("en-US");
const code = (text: string): string => `\`${text.replaceAll("`", "'")}\``;
const list = (counts: Counts, separator = "; "): string =>
  Object.entries(counts)
    .map(([name, count]) => `${name}: ${number(count)}`)
    .join(separator);
const current = (rows: readonly Row[]): readonly Row[] => rows.filter(({ isSuperseded }) => isSuperseded !== true);

function table(header: readonly string[], rows: readonly (readonly string[])[]): string {
  return [header, header.map(() => "---"), ...rows].map((cells) => `| ${cells.join(" | ")} |`).join("\n");
}

export function describeStatus({ size, units, rows: all }: Pick<Run, "size" | "units" | "rows">): string {
  if (all.length === 0) return "**Not run**";
  const rows = current(all);
  const done = countDone(rows);
  const failures = rows.flatMap((row) => row.failures).length;
  const problems = {
    failures,
    "failures before a retry": all.flatMap((row) => row.failures).length - failures,
    "tests skipped": rows.flatMap((row) => row.skipped).length,
  };
  return [
    `${done < size ? "**Incomplete**" : "Complete"}: ${number(done)} of ${number(size)} ${units}`,
    ...Object.entries(problems).flatMap(([name, count]) => (count > 0 ? [`**${name}: ${count}**`] : [])),
  ].join("; ");
}

const totalsOf = ({ rows }: Run): Counts => sumCounts(current(rows).map(({ counts }) => counts));
const distinct = (values: readonly string[]): string => [...new Set(values)].join(", ");
const commitsOf = ({ rows }: Run): string => distinct(rows.map(({ commit }) => code(commit)));

/** Returns the newest of the longest soaks, which the charts show. */
export function findChartedSoak(runs: readonly Run[]): { readonly run: Run; readonly samples: readonly Sample[] } | undefined {
  return runs
    .flatMap((run) => current(run.rows).flatMap(({ samples }) => (samples === undefined ? [] : [{ run, samples }])))
    .toSorted((a, b) => b.samples.length - a.samples.length)[0];
}

function renderCharts(runs: readonly Run[]): readonly string[] {
  const { run, samples = [] } = findChartedSoak(runs) ?? {};
  if (run === undefined) return [];
  const growth = measureGrowth(samples).map(({ name, ratio, max }) => [name, ratio.toFixed(2), String(max)]);
  return [
    `The charts show the ${run.isOlder ? "**older** " : ""}run of ${samples.length} minutes on ${run.version}, ` +
      `at commit ${commitsOf(run)}.`,
    ...Object.entries(SOAK_CHARTS).map(([name, description]) => `![${description}](charts/soak-${name}.svg)`),
    ...(run.profile === "full" ? [table(["Last half hour, relative to the one before", "Measured", "Allowed"], growth)] : []),
  ];
}

/** Returns the part's faults by their labels, the most frequent first. */
function faultsOf({ faultLabels }: Part, { rows }: Run): readonly (readonly [string, number])[] {
  return Object.entries(sumCounts(current(rows).map((row) => row.faults)))
    .filter(([name, count]) => count > 0 && (faultLabels === undefined || name in faultLabels))
    .toSorted(([, a], [, b]) => b - a)
    .map(([name, count]) => [faultLabels?.[name] ?? name, count]);
}

/** Today's commands may not repeat an older run, so it has none. */
function renderOlderRun(part: Part, run: Run): string {
  const faults = faultsOf(part, run).reduce((sum, [, count]) => sum + count, 0);
  const when = `${run.version}, commit ${commitsOf(run)}, ${distinct(run.rows.map(({ date }) => date))}`;
  const totals = list({ ...totalsOf(run), ...(faults > 0 && { faults }) });
  return `**Older:** ${when}. ${[describeStatus(run), totals].filter((text) => text !== "").join("; ")}.`;
}

function renderRun(part: Part, run: Run): string {
  const { firstSeed, rows } = run;
  const runs = rows.flatMap((row) => [
    `* Commit ${code(row.commit)}, ${row.date}, ${number(row.seconds)} s. ${row.environment}.`,
    ...(Object.keys(row.counts).length > 0 ? [`  * ${list(row.counts)}`] : []),
    ...row.failures.map((failure) => `  * **Failed${row.isSuperseded === true ? ", and run again" : ""}:** ${code(failure)}`),
    ...(row.diagnosis === undefined ? [] : [`  * Diagnosis: ${row.diagnosis}`]),
    ...row.skipped.map((reason) => `  * **Skipped:** ${code(reason)}`),
    `  * ${code(part.command({ ...row, seed: firstSeed + row.from }))}`,
  ]);
  const faults = faultsOf(part, run).map(([name, count]) => [name, number(count)]);
  return [`${describeStatus(run)}.`, "", ...runs, ...(faults.length === 0 ? [] : ["", table(["Fault", "Count"], faults)])].join(
    "\n",
  );
}

export function renderPage({ version, commit, parts: results }: Results): string {
  const summary = PARTS.full.map(({ name, title }) => {
    const runs = results[name] ?? [];
    const anchor = title.toLowerCase().replaceAll(/[',]/g, "").replaceAll(" ", "-");
    const latest = runs.filter(({ isOlder }) => !isOlder);
    const older = runs.filter(({ isOlder }) => isOlder);
    // A full run repeats the units of a short one, so their sum would count those twice.
    const counted = latest.find(({ profile }) => profile === "full") ?? latest[0];
    return [
      `[${title}](#${anchor})`,
      latest.map((run) => `${commitsOf(run)}. ${describeStatus(run)}`).join("<br>") || "**Not run**",
      counted === undefined ? "" : list(totalsOf(counted), "<br>"),
      older.map((run) => `${run.version}, ${commitsOf(run)}. ${describeStatus(run)}`).join("<br>"),
    ];
  });
  const sections = PARTS.full.map((part, at) => {
    const runs = results[part.name] ?? [];
    const profile = PARTS.short[at]!.size === 0 ? " --profile full" : "";
    const hint = `**Not run on this code.** Use ${code(`npm run evidence --${profile} --only ${part.name}`)}.`;
    return [
      `## ${part.title}`,
      part.description,
      ...(runs.every(({ isOlder }) => isOlder) ? [hint] : []),
      ...runs.map((run) => (run.isOlder ? renderOlderRun(part, run) : renderRun(PARTS[run.profile][at]!, run))),
      ...renderCharts(runs),
    ].join("\n\n");
  });
  const bugs = AREAS.map((area) => {
    const rows = TRACK_RECORD.filter((each) => each.area === area).map(({ bug, foundBy = "Not recorded", file, test }) => [
      `**${bug}**<br>${code(file)}: ${test}`,
      foundBy,
    ]);
    return `### ${area}\n\n${table(["Bug and regression test", "Found by"], rows)}`;
  });
  return `# Evidence of correctness

This table describes ${version} at commit ${code(commit)}. Each result names the commit that it ran on. It counts for this code
if nothing that its part runs has changed since, and is *older* otherwise.
A count of passed tests includes no skipped test or known failure. Those are counted beside it, and a result that mentions neither had none.
We ran these tests of the guarantees (docs/guarantees.md) ourselves; no third party has audited d-engine. What earlier versions got wrong is in
[our track record](#our-own-track-record).

${table(["Part", "This code: commit and size", "Totals", "Older code"], summary)}

The checkers are tested too. A *mutant* is a bug inserted into d-engine on purpose, and a *doctored history* is a recorded one that was edited to
violate a guarantee. Both must be detected. \`npm run evidence\` runs the parts whose code has changed, within two hours, and generates this page.
\`--profile full\` runs them at their full size.

${sections.join("\n\n")}

## Our own track record

These bugs lost or misreported data, stalled a cluster, exhausted its resources, or weakened its security. All are fixed, and each has a regression test.
"Black-box testing" combined etcd's test suites, fault injection, hostile clients, cases from other systems' bug reports, and Kubernetes.
The table does not distinguish between them.

${bugs.join("\n\n")}
`;
}
