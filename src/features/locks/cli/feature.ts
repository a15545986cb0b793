/** The `lock-holder` and `semaphore` commands list holders and waiters, and release a lock by force. */
import { describeStoredError } from "../../../client/stored-error.ts";
import type { InspectionPage } from "../../../client/inspection.ts";
import { SEMAPHORES_PREFIX } from "../client/semaphore.ts";
import { parseInteger, type CliCommand, type CommandResult, type FeatureCli } from "../../../cli/command.ts";
import { negativeError } from "../../../cli/exit.ts";
import { formatAgeOf, formatCell, formatRows } from "../../../cli/output.ts";
import { PAGE_OPTIONS, pageOf, emptyPageResult, pageResult } from "../../../cli/paging.ts";
import type { LockHolder, LockInfo } from "../api.ts";
import { namespacedCommand } from "../../../cli/client.ts";
import { lockCommand, electCommand } from "./lock-and-elect.ts";

const HOLDER_COLUMNS = ["holder lease", "token", "held for", "waiting", "longest wait", "owner"];

const locks = namespacedCommand("lock-holder list [prefix]")
  .description("List the locks, elections and tasks whose name starts with PREFIX, with their holders and waiters.")
  .notes("A shared lock has one row per holder. JSON output also lists each waiter.")
  .addOptions(PAGE_OPTIONS)
  .runs(async (client, line, signal) => {
    const page = await client.inspect.listLocks({ prefix: line.optionalPositional("prefix"), ...pageOf(line, signal) });
    const listed = page.locks.filter(({ kind }) => kind !== "semaphore");
    const result = describeLocks(listed, page, ["kind", "mode"], ({ kind }, holder) => [kind, holder?.mode ?? ""]);
    const failures = listed.flatMap(({ name, failures: count, lastFailure }) =>
      lastFailure === undefined ? [] : [[`${name} is failing (${count}x): ${describeStoredError(lastFailure.error)}`]],
    );
    return { ...result, text: result.text + formatRows(failures) };
  });

const semaphores = namespacedCommand("semaphore list [prefix]")
  .description("List the semaphores whose name starts with PREFIX, with one row per held permit, and their waiters.")
  .addOptions(PAGE_OPTIONS)
  .runs(async (client, line, signal) => {
    const prefix = SEMAPHORES_PREFIX + (line.optionalPositional("prefix") ?? "");
    const page = await client.inspect.listLocks({ prefix, ...pageOf(line, signal) });
    return describeLocks(page.locks, page, ["permits"], ({ permits = 1 }) => [String(permits)]);
  });

function describeLocks(
  listed: readonly LockInfo[],
  page: InspectionPage,
  columns: readonly string[],
  cellsOf: (lock: LockInfo, holder: LockHolder | undefined) => readonly string[],
): CommandResult {
  const rows = listed.flatMap((lock) =>
    (lock.holders.length === 0 ? [undefined] : lock.holders).map((holder) => [
      formatCell(lock.displayName),
      ...cellsOf(lock, holder),
      holder?.lease ?? "-",
      holder?.token ?? "-",
      formatAgeOf(holder?.acquiredAt) + (holder?.isReleasing === true ? " (releasing)" : ""),
      lock.waiting,
      formatAgeOf(lock.waiters[0]?.queuedAt),
      formatCell(holder?.owner ?? ""),
    ]),
  );
  const json = { ...page, locks: listed };
  return rows.length === 0
    ? emptyPageResult(json)
    : pageResult(json, formatRows([["name", ...columns, ...HOLDER_COLUMNS], ...rows]));
}

function releaseCommand(noun: "lock" | "semaphore", summary: string): CliCommand {
  return namespacedCommand(`${noun === "lock" ? "lock-holder" : noun} release <name>`)
    .description(summary)
    .notes(
      "The holder's lease can no longer be renewed. The next waiter enters once the holder has stopped or its TTL has run out.",
    )
    .option("--fencing-token <n>", "Release only the holder with this fencing token", parseInteger)
    .runs(async (client, line, signal) => {
      const name = line.positional("name");
      const path = noun === "semaphore" ? SEMAPHORES_PREFIX + name : name;
      if (!(await client.admin.forceRelease(path, { token: line.number("fencing-token"), signal })))
        throw negativeError(`${noun} ${JSON.stringify(name)} has no such holder`);
      return { json: { name, isReleasing: true }, text: formatRows([[`releasing ${noun} ${formatCell(name)}`]]) };
    });
}

export const locksCli: FeatureCli = {
  coordination: [lockCommand, electCommand],
  inspection: [
    locks,
    releaseCommand("lock", "Take a lock, an election or a task away from its holder."),
    semaphores,
    releaseCommand("semaphore", "Take the permits of a semaphore away from their holders."),
  ],
};
