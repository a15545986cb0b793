/** Commands that inspect and administer the schedules of a queue. */
import type { CliCommand } from "../../../cli/command.ts";
import { parseDurationMs } from "../../../options/setting-values.ts";
import { negativeError } from "../../../cli/exit.ts";
import { escapeControlChars, formatColumns } from "../../../cli/output.ts";
import { PAGE_OPTIONS, pageOf, pageResult } from "../../../cli/paging.ts";
import { findQueue, parsePayload, queueOf, toPrintable, formatJobTime } from "./queue-arguments.ts";
import { namespacedCommand } from "../../../cli/client.ts";
import { JobQueue } from "../client/job-queue.ts";

function pauseScheduleCommand(action: "pause" | "resume", summary: string): CliCommand {
  return namespacedCommand(`queue ${action}-schedule <queue> <name>`)
    .description(summary)
    .runs(async (client, line) => {
      const name = line.positional("name");
      const queue = await findQueue(client, line);
      await queue[`${action}Schedule`](name);
      return { json: { name, isPaused: action === "pause" }, text: `schedule ${escapeControlChars(name)} ${action}d\n` };
    });
}

export const jobScheduleCommands: readonly CliCommand[] = [
  namespacedCommand("queue list-schedules <queue>")
    .description("List the schedules that add jobs to QUEUE.")
    .addOptions(PAGE_OPTIONS)
    .runs(async (client, line, signal) => {
      const queue = await findQueue(client, line);
      const page = await JobQueue.inspectSchedules(queue, pageOf(line, signal));
      const text = formatColumns(page.schedules, {
        SCHEDULE: ({ name, isBullmq }) => (isBullmq ? `${name} (BullMQ)` : name),
        WHEN: ({ when, timeZone }) => (typeof when === "string" ? `${when} (${timeZone})` : `every ${when.everyMs} ms`),
        NEXT: ({ nextAt, isPaused }) => (isPaused ? "paused" : formatJobTime(nextAt)),
        "LAST JOB": ({ lastJobId }) => lastJobId,
        SKIPPED: ({ skipped, lastSkipReason }) => (skipped === 0 ? "" : `${skipped} (${lastSkipReason})`),
      });
      return pageResult({ ...page, schedules: page.schedules.map(toPrintable) }, text);
    }),
  namespacedCommand("queue upsert-schedule <queue> <name> <when> <json>")
    .description("Create or replace a schedule that adds jobs whose payload is JSON.")
    .notes("WHEN is a cron expression, or an interval such as 15m.")
    .option("--time-zone <zone>", "Time zone of a cron expression. Default: UTC")
    .option("--group <name>", "Group of its jobs")
    .runs(async (client, line) => {
      const name = line.positional("name");
      const text = line.positional("when");
      const when = /^@|\s/.test(text) ? text : { everyMs: parseDurationMs(text, "WHEN") };
      const options = { timeZone: line.text("time-zone"), group: line.text("group") };
      const changed = await queueOf(client, line).upsertSchedule(name, when, parsePayload(line), options);
      return { json: { name, changed }, text: `schedule ${escapeControlChars(name)} ${changed ? "stored" : "unchanged"}\n` };
    }),
  namespacedCommand("queue run-schedule <queue> <name>")
    .description("Add the job of a schedule now, even if it is paused, and print its ID.")
    .runs(async (client, line) => {
      const queue = await findQueue(client, line);
      const json = await queue.runSchedule(line.positional("name"));
      return { json, text: `${escapeControlChars(json.id)}\n` };
    }),
  pauseScheduleCommand("pause", "Drop the occurrences of a schedule until it is resumed."),
  pauseScheduleCommand("resume", "Resume a paused schedule at its next occurrence."),
  namespacedCommand("queue remove-schedule <queue> <name>")
    .description("Remove a schedule. Its jobs remain.")
    .runs(async (client, line) => {
      const name = line.positional("name");
      const queue = await findQueue(client, line);
      if (!(await queue.removeSchedule(name))) throw negativeError(`schedule ${JSON.stringify(name)} not found`);
      return { json: { name }, text: `schedule ${escapeControlChars(name)} removed\n` };
    }),
];
