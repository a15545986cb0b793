/** Commands that examine all members through one of them: findings, slow requests and events. */
import type { MemberReport } from "../../client/diagnostics.ts";
import { diagnose, type Finding } from "../../doctor/diagnose.ts";
import { formatTime, parseTime } from "../../host/time/time-text.ts";
import { choiceOption, type CommandLine, type CliCommand } from "../command.ts";
import { usageError } from "../exit.ts";
import { escapeControlChars, formatCell, formatRows, formatCountOf } from "../output.ts";
import { clientCommand } from "../client.ts";

const ACCESS_NOTE =
  "One endpoint reports on all members. With auth enabled, this requires the root role, and a quorum to authenticate.";

const doctor = clientCommand("doctor")
  .description("Check every member for problems, and say what to do about each.")
  .notes(
    "Checks the quorum, disks, clocks, event loops, file descriptors, " +
      "certificates, DNS, voter placement, the backup, the quota, queues without workers, and state machines that hang.",
    ACCESS_NOTE,
  )
  .addOption(
    choiceOption("--fail-on <severity>", "Exit with status 1 if a finding has at least this severity. Default: warning", [
      "warning",
      "critical",
    ]),
  )
  .runs(async (client, line, signal) => {
    // Findings do not depend on the members' history, so none is transferred.
    const diagnostics = await client.maintenance.getDiagnostics({ startAt: new Date("9999"), signal });
    const findings = diagnose(diagnostics);
    const examined = diagnostics.members.flatMap(({ name, report }) => (report === undefined ? [] : name));
    const criticalCount = findings.filter(({ severity }) => severity === "critical").length;
    const result =
      findings.length === 0 ? "no problems found" : `${formatCountOf(findings.length, "problem")}, ${criticalCount} critical`;
    const summary = `examined ${examined.length} of ${formatCountOf(diagnostics.members.length, "member")}: ${result}\n`;
    const failureCount = line.text("fail-on") === "critical" ? criticalCount : findings.length;
    return {
      json: { examined, findings },
      text: [...findings.map(formatFinding), summary].join("\n"),
      isNegative: failureCount > 0,
    };
  });

function formatFinding({ severity, check, member = "cluster", message, advice }: Finding): string {
  return escapeControlChars(`${severity} [${check}] ${member}: ${formatCell(message)}\n  ${advice}\n`);
}

interface Timeline<Item> {
  readonly name: string;
  readonly summary: string;
  readonly header: readonly string[];
  select(report: MemberReport): readonly Item[];
  toRow(item: Item): readonly (string | number)[];
}

/** Defines a command that merges one list of every member's report in time order. */
function timelineCommand<Item extends { readonly recordedAt: Date }>(timeline: Timeline<Item>): CliCommand {
  return clientCommand(timeline.name)
    .description(timeline.summary)
    .notes("Members keep only the most recent ones, until they restart. Exits with status 1 if there are none.", ACCESS_NOTE)
    .option("--since <time>", 'Earliest time, such as "10 minutes ago", "14:02" (today) or "2026-03-01 14:02"')
    .option("--until <time>", "Latest time")
    .runs(async (client, line, signal) => {
      const sinceMs = timeOf(line, "since") ?? 0;
      const untilMs = timeOf(line, "until") ?? Number.POSITIVE_INFINITY;
      if (sinceMs > untilMs) throw usageError("--since must not be later than --until");
      const { members } = await client.maintenance.getDiagnostics({ startAt: new Date(sinceMs), signal });
      const items = members
        .flatMap(({ name, report }) =>
          report === undefined ? [] : timeline.select(report).map((item) => ({ member: name, ...item })),
        )
        .filter(({ recordedAt }) => recordedAt.getTime() <= untilMs)
        .toSorted((a, b) => a.recordedAt.getTime() - b.recordedAt.getTime());
      const rows = items.map((item) => [formatTime(item.recordedAt.getTime()), item.member, ...timeline.toRow(item)]);
      const missing = members.flatMap(({ id, name, error }) => (error === undefined ? [] : `${name || id} (${error})`));
      return {
        json: items,
        text: items.length === 0 ? "" : formatRows([["time", "member", ...timeline.header], ...rows]),
        warning: missing.length === 0 ? undefined : escapeControlChars(`no report from ${missing.join(", ")}`),
        isNegative: items.length === 0,
      };
    });
}

function timeOf(line: CommandLine, option: string): number | undefined {
  const now = new Date();
  const today = formatTime(now.getTime() - 60_000 * now.getTimezoneOffset()).slice(0, 10);
  // parseTime() requires a date, because restores depend on it. A filter can afford to assume one.
  const text = line.text(option)?.replace(/^\d\d:\d\d(?::\d\d)?$/, `${today} $&`);
  return text === undefined ? undefined : parseTime(text, `--${option}`, now.getTime());
}

const slowRequests = timelineCommand({
  name: "slow-request list",
  summary: "List the recent slow requests of all members, with where the time went.",
  header: ["total", "queue", "sync", "replication", "apply", "result", "calls", "suppressed", "user", "request"],
  select: (report) => report.slowRequests,
  toRow: (slow) => [
    ...[slow.durationMs, slow.queueMs, slow.syncMs, slow.replicationMs, slow.applyMs].map((ms) => `${Math.round(ms)} ms`),
    slow.error ?? "ok",
    slow.count,
    slow.suppressed,
    formatCell(slow.user ?? "-"),
    `${slow.operation} ${formatCell(slow.key ?? "")}`,
  ],
});

const events = timelineCommand({
  name: "event list",
  summary: "List the recent events of all members, such as elections, lost peers and alarms.",
  header: ["level", "message"],
  select: (report) => report.events,
  toRow: ({ level, message }) => [level, formatCell(message)],
});

export const doctorCommands: readonly CliCommand[] = [doctor, slowRequests, events];
