/** Renders docs/evidence.md from the recorded results. */
import { measureGrowth, type Sample } from "../chaos/soak/soak-checks.ts";
import { PARTS, type Part } from "./parts.ts";
import { sumCounts, type Counts, type PartResults, type Results, type Row } from "./results.ts";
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

export function describeStatus({ size, units }: Pick<Part, "size" | "units">, all: readonly Row[]): string {
  if (all.length === 0) return "**Not run**";
  const rows = current(all);
  const done = rows.reduce((sum, { count, skipped }) => sum + (skipped.length === 0 ? count : 0), 0);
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

function renderSamples(samples: readonly Sample[]): string {
  const charts = Object.entries(SOAK_CHARTS).map(([name, description]) => `![${description}](charts/soak-${name}.svg)`);
  const growth = measureGrowth(samples).map(({ name, ratio, max }) => [name, ratio.toFixed(2), String(max)]);
  return [...charts, table(["Last half hour, relative to the one before", "Measured", "Allowed"], growth)].join("\n\n");
}

function renderRuns(part: Part, { firstSeed, rows }: PartResults): string {
  const runs = rows.flatMap((row) => [
    `* Commit ${code(row.commit)}, ${row.date}, ${number(row.seconds)} s. ${row.environment}.`,
    ...(Object.keys(row.counts).length > 0 ? [`  * ${list(row.counts)}`] : []),
    ...row.failures.map((failure) => `  * **Failed${row.isSuperseded === true ? ", and run again" : ""}:** ${code(failure)}`),
    ...(row.diagnosis === undefined ? [] : [`  * Diagnosis: ${row.diagnosis}`]),
    ...row.skipped.map((reason) => `  * **Skipped:** ${code(reason)}`),
    `  * ${code(part.command({ ...row, seed: firstSeed + row.from }))}`,
  ]);
  const faults = Object.entries(sumCounts(current(rows).map((row) => row.faults)))
    .filter(([name, count]) => count > 0 && (part.faultLabels === undefined || name in part.faultLabels))
    .toSorted(([, a], [, b]) => b - a)
    .map(([name, count]) => [part.faultLabels?.[name] ?? name, number(count)]);
  const samples = rows.at(-1)?.samples;
  return [
    ...(samples === undefined ? [] : [renderSamples(samples), ""]),
    ...runs,
    ...(faults.length === 0 ? [] : ["", table(["Fault", "Count"], faults)]),
  ].join("\n");
}

export function renderPage({ version, source, parts: results }: Results): string {
  const summary = PARTS.map((part) => {
    const rows = results[part.name]?.rows ?? [];
    const anchor = part.title.toLowerCase().replaceAll(/[',]/g, "").replaceAll(" ", "-");
    return [
      `[${part.title}](#${anchor})`,
      describeStatus(part, rows),
      list(sumCounts(current(rows).map(({ counts }) => counts)), "<br>"),
    ];
  });
  const sections = PARTS.map((part) => {
    const recorded = results[part.name];
    const runs =
      (recorded?.rows.length ?? 0) === 0
        ? `**Not run.** Use ${code(`npm run evidence -- --only ${part.name}`)}.`
        : renderRuns(part, recorded!);
    return `## ${part.title}\n\n${part.description}\n\n${runs}`;
  });
  const bugs = AREAS.map((area) => {
    const rows = TRACK_RECORD.filter((each) => each.area === area).map(({ bug, foundBy = "Not recorded", file, test }) => [
      `**${bug}**<br>${code(file)}: ${test}`,
      foundBy,
    ]);
    return `### ${area}\n\n${table(["Bug and regression test", "Found by"], rows)}`;
  });
  return `# Evidence of correctness

Every result in this table is from one version of the shipped code: ${version}, whose files in \`src/\` have the hash ${code(source)}.
We ran these tests of the [guarantees](guarantees.md) ourselves; no third party has audited d-engine. What earlier versions got wrong is in
[our track record](#our-own-track-record).

${table(["Part", "Status", "Totals"], summary)}

The checkers are tested too. A *mutant* is a bug inserted into d-engine on purpose, and a *doctored history* is a recorded one that was edited to
violate a guarantee. Both must be detected. \`npm run evidence -- --reset\` repeats the campaign, and generates this page.

${sections.join("\n\n")}

## Our own track record

These bugs lost or misreported data, stalled a cluster, exhausted its resources, or weakened its security. All are fixed, and each has a regression test.
"Black-box testing" combined etcd's test suites, fault injection, hostile clients, cases from other systems' bug reports, and Kubernetes.
The table does not distinguish between them.

${bugs.join("\n\n")}
`;
}
