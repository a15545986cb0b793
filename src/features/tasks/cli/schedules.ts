/** Commands that show schedules and their runs, and that run, pause and resume them. */
import { describeStoredError } from "../../../client/stored-error.ts";
import type { CliCommand } from "../../../cli/command.ts";
import { EXIT, ExitError } from "../../../cli/exit.ts";
import { CLI_LISTING_MAX } from "../../../cli/limits.ts";
import { formatAgeOf, formatCell } from "../../../cli/output.ts";
import { formatRows, recipeCommand } from "../../../cli/result-command.ts";
import { EngineError } from "../../../errors.ts";
import { PAGE_OPTIONS, pageOf, pageWarning } from "../../../cli/paging.ts";
import type { ScheduleInfo } from "../api.ts";

const list = recipeCommand("schedule list [prefix]")
  .description("List the schedules whose name starts with PREFIX, with their next run, last run and last failure.")
  .addOptions(PAGE_OPTIONS)
  .runs(async (client, line, signal) => {
    const page = await client.inspect.schedules({ prefix: line.optionalPositional("prefix"), ...pageOf(line, signal) });
    const { schedules } = page;
    const header = ["name", "when", "next run", "replicas", "last run", "last failure"];
    return {
      json: page,
      text: schedules.length === 0 ? "" : formatRows([header, ...schedules.map(toRow)]),
      warning: pageWarning(page),
      code: schedules.length === 0 && page.cursor === undefined ? EXIT.negative : EXIT.ok,
    };
  });

function notFound(name: string): ExitError {
  return new ExitError(EXIT.negative, `schedule ${JSON.stringify(name)} not found`);
}

function toRow({
  name,
  cron,
  everyMs = 0,
  timeZone,
  nextAt,
  isPaused,
  replicas,
  runs: [last],
  lastFailure,
}: ScheduleInfo): string[] {
  return [
    name,
    cron === undefined ? `every ${everyMs / 1_000} s` : `${cron} ${timeZone}`,
    isPaused ? "paused" : (nextAt?.toISOString() ?? "-"),
    String(replicas),
    last === undefined ? "-" : `${last.outcome}, ${formatAgeOf(last.startedAt)} ago`,
    lastFailure === undefined ? "-" : `${formatAgeOf(lastFailure.startedAt)} ago: ${describeStoredError(lastFailure.error)}`,
  ].map(formatCell);
}

const runs = recipeCommand("schedule list-runs <name>")
  .description("Show the last ten runs of a schedule, and its last failure.")
  .runs(async (client, line, signal) => {
    const name = line.positional("name");
    const { schedules } = await client.inspect.schedules({ prefix: name, limit: CLI_LISTING_MAX, signal });
    const schedule = schedules.find((each) => each.name === name);
    if (schedule === undefined) throw notFound(name);
    const rows = schedule.runs.map(({ scheduledAt, isManual, outcome, durationMs, owner, error }) => [
      scheduledAt.toISOString() + (isManual ? " (manual)" : ""),
      outcome,
      durationMs === undefined ? "-" : `${durationMs / 1_000} s`,
      formatCell(owner),
      formatCell(describeStoredError(error)),
    ]);
    return { json: schedule.runs, text: formatRows([["scheduled", "outcome", "duration", "owner", "error"], ...rows]) };
  });

function actionCommand(action: "run" | "pause" | "resume", status: string, summary: string): CliCommand {
  return recipeCommand(`schedule ${action} <name>`)
    .description(summary)
    .runs(async (client, line, signal) => {
      const name = line.positional("name");
      await client.admin[`${action}Schedule`](name, { signal }).catch((error: unknown) => {
        throw EngineError.is(error, "NOT_FOUND") ? notFound(name) : error;
      });
      return { json: { name, status }, text: formatRows([[`schedule ${formatCell(name)} ${status}`]]) };
    });
}

export const scheduleCommands: readonly CliCommand[] = [
  list,
  runs,
  actionCommand("run", "triggered", "Run a schedule once now, even if it is paused."),
  actionCommand("pause", "paused", "Drop the occurrences of a schedule until it is resumed. A run in progress continues."),
  actionCommand("resume", "resumed", "Resume a paused schedule at its next occurrence."),
];
