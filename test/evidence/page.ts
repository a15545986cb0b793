/** Renders docs/evidence.md from the recorded results. */
import { PARTS, type Part } from "./parts.ts";
import { sumCounts, type Counts, type PartResults, type Results, type Row } from "./results.ts";
import { TRACK_RECORD } from "./track-record.ts";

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
    .filter(([name]) => part.faultLabels === undefined || name in part.faultLabels)
    .toSorted(([, a], [, b]) => b - a)
    .map(([name, count]) => [part.faultLabels?.[name] ?? name, number(count)]);
  return [...runs, ...(faults.length === 0 ? [] : ["", table(["Fault", "Count"], faults)])].join("\n");
}

export function renderPage(results: Results): string {
  const summary = PARTS.map((part) => {
    const rows = results[part.name]?.rows ?? [];
    const anchor = part.title.toLowerCase().replaceAll("'", "").replaceAll(" ", "-");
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
  const bugs = TRACK_RECORD.map(({ bug, foundBy = "Not recorded", file, test }) => [
    `**${bug}**<br>${code(file)}: ${test}`,
    foundBy,
  ]);
  return `# Evidence of correctness

\`npm run evidence -- --reset\` runs a correctness campaign against the [guarantees](guarantees.md), and generates this page.
Without \`--reset\`, it resumes an interrupted campaign. Each run is listed with its
commit, its versions and the command that repeats it. We ran these tests ourselves; no third party has audited d-engine.

The checkers are tested too. A *mutant* is a bug inserted into d-engine on purpose, and a *doctored history* is a recorded one that was edited to
violate a guarantee. Both must be detected.

${table(["Part", "Status", "Totals"], summary)}

${sections.join("\n\n")}

## Our own track record

These bugs lost or misreported data, stalled a cluster, exhausted its resources, or weakened its security. All are fixed. \`npm run test:all -- FILE\` runs a regression test.
"Black-box testing" combined etcd's test suites, fault injection, hostile clients, cases from other systems' bug reports, and Kubernetes.
The table does not distinguish between them.

${table(["Bug and regression test", "Found by"], bugs)}
`;
}
