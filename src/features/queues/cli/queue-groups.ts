/** Commands for the groups of a queue. */
import { parseDurationMs } from "../../../engine/settings/setting.ts";
import type { CliCommand } from "../../../cli/command.ts";
import { escapeControlChars } from "../../../cli/output.ts";
import { PAGE_OPTIONS, pageOf, pageWarning } from "../../../cli/paging.ts";
import { formatRows, recipeCommand } from "../../../cli/result-command.ts";
import { formatTime, parseSettings, queueOf } from "./queue-arguments.ts";

function changed(name: string, how: string): { json: object; text: string } {
  return { json: { name }, text: `group ${escapeControlChars(name)} ${how}\n` };
}

export const groupCommands: readonly CliCommand[] = [
  recipeCommand("queue list-groups <queue>")
    .description("List the groups of QUEUE with their jobs and limits.")
    .addOptions(PAGE_OPTIONS)
    .runs(async (client, line, signal) => {
      const page = await queueOf(client, line).listGroups(pageOf(line, signal));
      const rows = page.groups.map(
        ({ name, waiting, running, concurrency, rateLimit: { max, windowMs }, isPaused, resumesAt }) => [
          name,
          waiting,
          running,
          Number.isFinite(concurrency) ? concurrency : "",
          Number.isFinite(max) ? `${max} per ${windowMs} ms` : "",
          resumesAt === undefined ? (isPaused ? "yes" : "no") : `until ${formatTime(resumesAt)}`,
        ],
      );
      const text = formatRows([["GROUP", "WAITING", "RUNNING", "CONCURRENCY", "RATE LIMIT", "PAUSED"], ...rows]);
      return { json: page, text, warning: pageWarning(page) };
    }),
  recipeCommand("queue configure-group <queue> <group> <json>")
    .description("Replace the limits of GROUP.")
    .notes(`'{}' restores the queue's defaults. For example: d-engine queue configure-group mail acme '{"concurrency":5}'`)
    .runs(async (client, line) => {
      await queueOf(client, line).configureGroup(line.positional("group"), parseSettings(line.positional("json")));
      return changed(line.positional("group"), "configured");
    }),
  recipeCommand("queue pause-group <queue> <group>")
    .description("Stop the jobs of GROUP from starting.")
    .option("--for <time>", "Duration of the pause, such as 5m. Default: until it is resumed")
    .runs(async (client, line) => {
      const duration = line.text("for");
      const forMs = duration === undefined ? undefined : parseDurationMs(duration, "--for");
      await queueOf(client, line).pauseGroup(line.positional("group"), { forMs });
      return changed(line.positional("group"), "paused");
    }),
  recipeCommand("queue resume-group <queue> <group>")
    .description("Allow the jobs of GROUP to start again.")
    .runs(async (client, line) => {
      await queueOf(client, line).resumeGroup(line.positional("group"));
      return changed(line.positional("group"), "resumed");
    }),
];
