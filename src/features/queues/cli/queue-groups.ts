/** Commands that inspect and administer the groups of a queue. */
import type { CliCommand, CommandResult } from "../../../cli/command.ts";
import { escapeControlChars, formatColumns } from "../../../cli/output.ts";
import { PAGE_OPTIONS, pageOf, pageResult } from "../../../cli/paging.ts";
import { findQueue, parseSettings, queueOf, formatJobTime } from "./queue-arguments.ts";
import { namespacedCommand } from "../../../cli/client.ts";

function changed(name: string, how: string): CommandResult {
  return { json: { name }, text: `group ${escapeControlChars(name)} ${how}\n` };
}

export const groupCommands: readonly CliCommand[] = [
  namespacedCommand("queue list-groups <queue>")
    .description("List the groups of QUEUE with their jobs and limits.")
    .addOptions(PAGE_OPTIONS)
    .runs(async (client, line, signal) => {
      const queue = await findQueue(client, line);
      const page = await queue.listGroups(pageOf(line, signal));
      const text = formatColumns(page.groups, {
        GROUP: ({ name }) => name,
        WAITING: ({ waiting }) => waiting,
        RUNNING: ({ running }) => running,
        CONCURRENCY: ({ concurrency }) => (Number.isFinite(concurrency) ? concurrency : ""),
        "RATE LIMIT": ({ rateLimit: { max, windowMs } }) => (Number.isFinite(max) ? `${max} per ${windowMs} ms` : ""),
        PAUSED: ({ isPaused, resumesAt }) =>
          resumesAt === undefined ? (isPaused ? "yes" : "no") : `until ${formatJobTime(resumesAt)}`,
      });
      return pageResult(page, text);
    }),
  namespacedCommand("queue configure-group <queue> <group> <json>")
    .description("Replace the limits of GROUP.")
    .notes(`'{}' restores the queue's defaults. For example: d-engine queue configure-group mail acme '{"concurrency":5}'`)
    .runs(async (client, line) => {
      await queueOf(client, line).configureGroup(line.positional("group"), parseSettings(line.positional("json")));
      return changed(line.positional("group"), "configured");
    }),
  namespacedCommand("queue pause-group <queue> <group>")
    .description("Stop the jobs of GROUP from starting.")
    .option("--for <time>", "Duration of the pause, such as 5m. Default: until it is resumed")
    .runs(async (client, line) => {
      const queue = await findQueue(client, line);
      await queue.pauseGroup(line.positional("group"), { forMs: line.durationMs("for") });
      return changed(line.positional("group"), "paused");
    }),
  namespacedCommand("queue resume-group <queue> <group>")
    .description("Allow the jobs of GROUP to start again.")
    .runs(async (client, line) => {
      const queue = await findQueue(client, line);
      await queue.resumeGroup(line.positional("group"));
      return changed(line.positional("group"), "resumed");
    }),
];
