/** `revert` restores the earlier state of a prefix. `export` and `import` move a prefix as JSON lines. */
import { mkdtemp } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { addAbortSignal } from "node:stream";
import { Option } from "commander";
import type { Client } from "../../../client/client.ts";
import type { KeyRange } from "../../../client/kv.ts";
import type { RevertOptions, RevertPlan } from "../api.ts";
import { EngineError, messageOf } from "../../../errors.ts";
import { BACKUP_LOCATION_OPTIONS, isBackupUrl, readBackupLocation, withBackupFile } from "../../../cli/backup-source.ts";
import { withClient, NAMESPACE_OPTION, type ClientUse } from "../../../cli/client.ts";
import {
  parseInteger,
  isJson,
  defineCommand,
  type CommandLine,
  type ProcessIo,
  type CommandOutcome,
  type FeatureCli,
} from "../../../cli/command.ts";
import { EXIT, toExitError, usageError, negativeError } from "../../../cli/exit.ts";
import { formatBytes, formatCell, formatTable, jsonBytes, jsonKey } from "../../../cli/output.ts";
import { open, rm } from "../../../host/files/node-files.ts";
import { REQUEST_OPTIONS } from "../../../cli/connection.ts";
import { readReply } from "../../../cli/input.ts";

/** Number of changes, and of skipped keys, that the preview of `revert` lists. More would scroll the summary out of sight. */
const REVERT_PREVIEW_ROWS_MAX = 100;
/** Length at which the preview of `revert` truncates a value, so that two fit on a line. */
const REVERT_PREVIEW_VALUE_LENGTH_MAX = 40;
const RANGE_OPTIONS: readonly Option[] = [
  new Option("-p, --prefix <prefix>", "Match all keys with this prefix"),
  new Option("--all", "Match all keys"),
];
const CLIENT_OPTIONS: readonly Option[] = [
  new Option(
    "--if-machine <action>",
    "What to do with a state machine, which only a backup can copy or restore. Default: reject",
  ).choices(["reject", "skip"]),
  NAMESPACE_OPTION,
  ...REQUEST_OPTIONS,
];
const API_MESSAGE_CODES: readonly string[] = ["INVALID_ARGUMENT", "COMPACTED", "FUTURE_REVISION", "UNSUPPORTED"];

function rangeOf(line: CommandLine): KeyRange {
  const prefix = line.text("prefix");
  if (prefix === "" || (prefix === undefined) !== line.flag("all")) throw usageError("specify either --prefix PREFIX or --all");
  return prefix === undefined ? { all: true } : { prefix };
}

const ifMachineOf = (line: CommandLine): RevertOptions["ifMachine"] => line.text("if-machine") as RevertOptions["ifMachine"];

/** Reports errors with the API's messages, which say more than etcd's. */
function withKeys(line: CommandLine, io: ProcessIo, use: ClientUse): Promise<CommandOutcome> {
  return withClient(line, io, (client, signal) =>
    use(client, signal).catch((error: unknown) => {
      throw EngineError.is(error) && API_MESSAGE_CODES.includes(error.code) ? toExitError(error, false) : error;
    }),
  );
}

const revert = defineCommand("revert", CLIENT_OPTIONS)
  .description(
    "Preview and restore the earlier values of a prefix, as new writes. Exits with status 1 if a key changed meanwhile.",
  )
  .notes("Leased keys, such as locks, and the keys of schedules are skipped. Jobs are not keys.")
  .addOptions(RANGE_OPTIONS)
  .option("--to <when>", 'A revision, an ISO 8601 time, or a time such as "10 minutes ago"')
  .option("--from <file|url>", "Read the earlier state from a snapshot or a continuous backup. With --to now, its last state")
  .addOptions(BACKUP_LOCATION_OPTIONS)
  .option("-y, --yes", "Apply the changes without asking")
  .option("--dry-run", "Only show the preview")
  .runs((line, io) => {
    const range = rangeOf(line);
    const to = line.text("to");
    if (to === undefined) throw usageError('specify --to, for example --to "10 minutes ago"');
    const source = line.text("from");
    const backup = source !== undefined && isBackupUrl(source) ? readBackupLocation(source, line, io) : undefined;
    for (const name of backup === undefined ? BACKUP_LOCATION_OPTIONS.map((option) => option.name()) : [])
      if (line.text(name) !== undefined) throw usageError(`--${name} requires the URL of a continuous backup in --from`);
    return withKeys(line, io, async (client, signal) => {
      const preview = (from: RevertOptions["from"]): Promise<RevertPlan> =>
        client.planRevert(range, {
          to: /^\d+$/.test(to) ? Number(to) : to,
          from,
          timeline: line.text("timeline"),
          ifMachine: ifMachineOf(line),
          signal,
        });
      const plan = await (
        source === undefined || backup !== undefined ? preview(backup) : withSnapshot(source, line, signal, preview)
      ).catch((error: unknown) => {
        // An error of the backup must not be translated into one of etcd's, as if the server had returned it.
        throw source === undefined || EngineError.is(error, "ABORTED") ? error : toExitError(error, false);
      });
      if (!isJson(line, io)) await io.print(formatPreview(plan));
      const isWanted = plan.changes.length > 0 && !line.flag("dry-run");
      const isConfirmed = isWanted && (line.flag("yes") || (!isJson(line, io) && (await confirm(io))));
      const { applied, conflicts } = isConfirmed ? await plan.apply({ signal }) : { applied: 0, conflicts: [] };
      if (isJson(line, io)) await printJson(io, plan, { applied, conflicts: conflicts.map(jsonKey) });
      else if (isConfirmed) {
        for (const key of conflicts) await io.print(`kept ${formatCell(key)}, which changed after the preview\n`);
        await io.print(`applied ${applied} of ${plan.changes.length} changes\n`);
      }
      if (isWanted && !isConfirmed) throw negativeError("nothing was changed; use --yes to apply without confirmation");
      return conflicts.length > 0 ? EXIT.negative : EXIT.ok;
    });
  });

/** Prints one object in pieces, because a large plan exceeds the maximum length of a string. */
async function printJson(io: ProcessIo, { toRevision, writtenAt, changes, skipped }: RevertPlan, outcome: object): Promise<void> {
  await io.print(`${JSON.stringify({ toRevision, writtenAt, ...outcome }).slice(0, -1)},"changes":[`);
  for (const [at, { key, kind, current, value }] of changes.entries()) {
    const change = { key: jsonKey(key), kind, current: current && jsonBytes(current), value: value && jsonBytes(value) };
    await io.print(`${at > 0 ? "," : ""}${JSON.stringify(change)}`);
  }
  await io.print('],"skipped":[');
  for (const [at, { key, reason }] of skipped.entries())
    await io.print(`${at > 0 ? "," : ""}${JSON.stringify({ key: jsonKey(key), reason })}`);
  await io.print("]}\n");
}

/** Restores a snapshot file to a temporary engine, with its history. */
async function withSnapshot<T>(
  file: string,
  line: CommandLine,
  signal: AbortSignal,
  use: (backup: Client) => Promise<T>,
): Promise<T> {
  // Loaded lazily, so that other commands start faster.
  const { Engine } = await import("../../../index.ts");
  const dataDir = await mkdtemp(join(tmpdir(), "d-engine-revert-"));
  try {
    await withBackupFile(file, (from) => Engine.restore({ from, dataDir, bumpRevision: 0, signal }));
    await using engine = await Engine.open({ env: false, dataDir, history: "forever" });
    const namespace = line.text("namespace");
    return await use(namespace === undefined ? engine : engine.namespace(namespace));
  } finally {
    await rm(dataDir, { recursive: true, force: true });
  }
}

function formatPreview({ toRevision, writtenAt, changes, skipped }: RevertPlan): string {
  const formatValue = (value: Uint8Array | undefined): string => {
    const text = value === undefined ? "-" : formatBytes(value);
    return formatCell(
      text.length > REVERT_PREVIEW_VALUE_LENGTH_MAX ? `${text.slice(0, REVERT_PREVIEW_VALUE_LENGTH_MAX)}...` : text,
    );
  };
  const rows = [
    ...changes
      .slice(0, REVERT_PREVIEW_ROWS_MAX)
      .map(({ kind, key, current, value }) => [kind, formatCell(key), formatValue(current), formatValue(value)]),
    ...skipped.slice(0, REVERT_PREVIEW_ROWS_MAX).map(({ key, reason }) => [`skip (${reason})`, formatCell(key)]),
  ];
  const table = rows.length === 0 ? "" : formatTable([["action", "key", "current", "restored"], ...rows]);
  const written = writtenAt === undefined ? "" : `, written at ${writtenAt.toISOString()}`;
  const omitted = changes.length + skipped.length - rows.length;
  const count = (kind: string): number => changes.filter((change) => change.kind === kind).length;
  const changed = `${count("create")} to create, ${count("update")} to update, ${count("delete")} to delete`;
  const more = omitted > 0 ? `and ${omitted} more, which --output json lists\n` : "";
  return `${table}${more}revision ${toRevision}${written}: ${changed}, ${skipped.length} skipped\n`;
}

async function confirm(io: ProcessIo): Promise<boolean> {
  if (!io.isTerminal.stdin) return false;
  await io.print("Apply these changes? [y/N] ");
  return ["y", "yes"].includes(await readReply(io));
}

const exportKeys = defineCommand("export", CLIENT_OPTIONS)
  .description("Print the keys of a prefix as JSON lines, all from one revision.")
  .addOptions(RANGE_OPTIONS)
  .option("--rev <revision>", "Revision to export. Default: the current one", parseInteger)
  .runs((line, io) => {
    const range = rangeOf(line);
    return withKeys(line, io, async (client, signal) => {
      for await (const text of client.export(range, { revision: line.number("rev"), ifMachine: ifMachineOf(line), signal }))
        await io.print(text);
      return EXIT.ok;
    });
  });

const importKeys = defineCommand("import [file]", CLIENT_OPTIONS)
  .description("Write the JSON lines in FILE or on standard input. Exits with status 1 if a key was kept with another value.")
  .option("--overwrite", "Replace keys that exist with another value")
  .option("--dry-run", "Validate and count without writing")
  .runs((line, io) =>
    withKeys(line, io, async (client, signal) => {
      const file = line.optionalPositional("file") ?? "-";
      const fail = (error: unknown): never => {
        throw usageError(`failed to read ${file}: ${messageOf(error)}`);
      };
      const input = addAbortSignal(signal, file === "-" ? io.stdin : (await open(file).catch(fail)).createReadStream());
      const options = {
        ifExists: line.flag("overwrite") ? "overwrite" : "keep",
        dryRun: line.flag("dry-run"),
        ifMachine: ifMachineOf(line),
        signal,
      } as const;
      const result = await client.import(input, options).catch((error: unknown) => {
        if (EngineError.is(error)) throw error;
        return fail(error);
      });
      const counts = Object.entries(result).map(([outcome, count]) => `${count} ${outcome}`);
      return { json: result, text: `${counts.join(", ")}\n`, isNegative: result.conflicts > 0 };
    }),
  );

export const undoCli: FeatureCli = { keys: [revert, exportKeys, importKeys] };
