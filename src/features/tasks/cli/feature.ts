/** Commands that show schedules and their runs, and that run, pause and resume them. */
import { describeStoredError } from "../../../client/stored-error.ts";
import type { CliCommand, FeatureCli } from "../../../cli/command.ts";
import { ExitError, negativeError } from "../../../cli/exit.ts";
import { formatAgeOf, formatCell, formatRows, formatColumns } from "../../../cli/output.ts";
import { EngineError } from "../../../errors.ts";
import { CLI_LISTING_MAX, PAGE_OPTIONS, pageOf, emptyPageResult, pageResult } from "../../../cli/paging.ts";
import { namespacedCommand } from "../../../cli/client.ts";

const list = namespacedCommand("schedule list [prefix]")
  .description("List the schedules whose name starts with PREFIX, with their next run, last run and last failure.")
  .addOptions(PAGE_OPTIONS)
  .runs(async (client, line, signal) => {
    const page = await client.inspect.listSchedules({ prefix: line.optionalPositional("prefix"), ...pageOf(line, signal) });
    if (page.schedules.length === 0) return emptyPageResult(page);
    const text = formatColumns(page.schedules, {
      name: ({ name }) => name,
      when: ({ cron, timeZone, everyMs = 0 }) => (cron === undefined ? `every ${everyMs / 1_000} s` : `${cron} ${timeZone}`),
      "next run": ({ isPaused, nextAt }) => (isPaused ? "paused" : (nextAt?.toISOString() ?? "-")),
      replicas: ({ replicas }) => replicas,
      "last run": ({ runs: [last] }) => (last === undefined ? "-" : `${last.outcome}, ${formatAgeOf(last.startedAt)} ago`),
      "last failure": ({ lastFailure: last }) =>
        last === undefined ? "-" : `${formatAgeOf(last.startedAt)} ago: ${describeStoredError(last.error)}`,
    });
    return pageResult(page, text);
  });

function notFound(name: string): ExitError {
  return negativeError(`schedule ${JSON.stringify(name)} not found (list those of a queue with queue list-schedules)`);
}

const runs = namespacedCommand("schedule list-runs <name>")
  .description("Show the last ten runs of a schedule, and its last failure.")
  .runs(async (client, line, signal) => {
    const name = line.positional("name");
    const { schedules } = await client.inspect.listSchedules({ prefix: name, limit: CLI_LISTING_MAX, signal });
    const schedule = schedules.find((each) => each.name === name);
    if (schedule === undefined) throw notFound(name);
    const text = formatColumns(schedule.runs, {
      scheduled: ({ scheduledAt, isManual }) => scheduledAt.toISOString() + (isManual ? " (manual)" : ""),
      outcome: ({ outcome }) => outcome,
      duration: ({ durationMs }) => (durationMs === undefined ? "-" : `${durationMs / 1_000} s`),
      owner: ({ owner }) => owner,
      error: ({ error }) => describeStoredError(error),
    });
    return { json: schedule.runs, text };
  });

function actionCommand(action: "run" | "pause" | "resume", status: string, summary: string): CliCommand {
  return namespacedCommand(`schedule ${action} <name>`)
    .description(summary)
    .runs(async (client, line, signal) => {
      const name = line.positional("name");
      await client.admin[`${action}Schedule`](name, { signal }).catch((error: unknown) => {
        throw EngineError.is(error, "NOT_FOUND") ? notFound(name) : error;
      });
      return { json: { name, status }, text: formatRows([[`schedule ${formatCell(name)} ${status}`]]) };
    });
}

export const tasksCli: FeatureCli = {
  inspection: [
    list,
    runs,
    actionCommand("run", "triggered", "Run a schedule once now, even if it is paused."),
    actionCommand("pause", "paused", "Drop the occurrences of a schedule until it is resumed. A run in progress continues."),
    actionCommand("resume", "resumed", "Resume a paused schedule at its next occurrence."),
  ],
};
