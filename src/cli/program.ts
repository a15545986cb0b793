/**
 * The CLI, independent of the process: finds the command on a command line, runs it and reports the
 * outcome.
 */
import { commands } from "./commands/index.ts";
import { versionText } from "./commands/version.ts";
import { closestMatch } from "../host/closest-match.ts";
import { formatHelp, type OptionSpec } from "./command-line.ts";
import { OUTPUT_OPTION, type CliCommand, type ProcessIo } from "./command.ts";
import { isEtcdCommandLine } from "./config/etcd-command-line.ts";
import { EXIT, usageError, type ExitCode } from "./exit.ts";
import { withPassword } from "./credentials.ts";
import { DATA_DIR_OPTION, REMOTE_OPTIONS } from "./remote.ts";
import { reportFailure, runCommand } from "./run-command.ts";

/** Runs one command line. Never rejects: errors are reported on stderr and through the exit status. */
export async function runProgram(args: readonly string[], io: ProcessIo): Promise<ExitCode> {
  try {
    const [first] = args;
    if (first === undefined) {
      io.printStderr(formatOverview().trimEnd());
      return EXIT.usage;
    }
    if (first === "help" || first === "--help" || first === "-h") {
      await io.print(helpFor(args.slice(1)));
      return EXIT.ok;
    }
    if (first === "--version" || first === "-version") {
      await io.print(versionText());
      return EXIT.ok;
    }
    const { command, rest } = findCommand(isEtcdCommandLine(args) ? ["serve", ...args] : moveCommandFirst(args));
    const run: CliCommand["run"] = async (parsed) => {
      const line = await withPassword(parsed, command.spec.options, io);
      const dataDir = command.spec.options.includes(DATA_DIR_OPTION) ? line.text("data-dir") : undefined;
      if (dataDir === undefined) return await command.run(line, io);
      const { withDataDirectoryEndpoint } = await import("./data-directory-endpoint.ts");
      return await withDataDirectoryEndpoint(line, dataDir, (local) => command.run(local, io));
    };
    return await runCommand({ ...command, run }, rest, io);
  } catch (error) {
    return reportFailure(error, undefined, args, io);
  }
}

/** Moves any leading global options to after the command name. */
function moveCommandFirst(args: readonly string[]): readonly string[] {
  const globalOptions = new Map<string, OptionSpec>();
  for (const option of [...REMOTE_OPTIONS, OUTPUT_OPTION]) {
    globalOptions.set(`--${option.name}`, option);
    if (option.short !== undefined) globalOptions.set(`-${option.short}`, option);
  }
  let index = 0;
  for (let arg = args[index]; arg !== undefined; arg = args[index]) {
    const option = globalOptions.get(arg.split("=", 1)[0] ?? "");
    if (option === undefined) break;
    index += option.kind === "flag" || arg.includes("=") ? 1 : 2;
  }
  if (index === 0) return args;
  const length = isTwoWords(args.slice(index)) ? 2 : 1;
  return [...args.slice(index, index + length), ...args.slice(0, index), ...args.slice(index + length)];
}

const isTwoWords = (args: readonly string[]): boolean => commands.some(({ spec }) => spec.name === args.slice(0, 2).join(" "));

/** etcdctl commands that have a different name here or are unnecessary. */
const ETCDCTL_COMMAND_HINTS: Readonly<Record<string, string>> = {
  compaction: "use compact instead",
  defrag: "space freed by compaction is reclaimed automatically",
  alarm: "alarms are shown by status, and clear automatically once their cause is resolved",
};

/** Finds the command whose name is the longest prefix of the arguments. */
function findCommand(args: readonly string[]): { readonly command: CliCommand; readonly rest: readonly string[] } {
  for (const length of [2, 1]) {
    const name = args.slice(0, length).join(" ");
    const command = commands.find(({ spec }) => spec.name === name);
    if (command !== undefined) return { command, rest: args.slice(length) };
  }
  const [first = "", second] = args;
  const subcommands = commands.filter(({ spec }) => spec.name.startsWith(`${first} `)).map(({ spec }) => spec.name);
  if (subcommands.length > 0) {
    const isMissing = second === undefined || second.startsWith("-");
    throw usageError(
      `${isMissing ? `${first} requires a subcommand` : `unknown command ${first} ${second}`}; available: ${subcommands.join(", ")}`,
    );
  }
  const hint = Object.hasOwn(ETCDCTL_COMMAND_HINTS, first) ? ETCDCTL_COMMAND_HINTS[first] : undefined;
  if (hint !== undefined) throw usageError(`unknown command ${JSON.stringify(first)}: ${hint}`);
  const suggestion = closestMatch(
    first,
    commands.map(({ spec }) => spec.name.split(" ")[0] ?? ""),
  );
  throw usageError(
    `unknown command ${JSON.stringify(first)}${suggestion === undefined ? "" : `; did you mean ${suggestion}?`} (run d-engine --help for a list)`,
  );
}

/** Returns the help for one command, a command group or the whole CLI. Throws ExitError (usage). */
function helpFor(words: readonly string[]): string {
  if (words.length === 0) return formatOverview();
  const name = words.join(" ");
  const subcommands = commands.filter(({ spec }) => spec.name === name || spec.name.startsWith(`${name} `));
  return subcommands.length === 0
    ? formatHelp(findCommand(words).command.spec)
    : subcommands.map(({ spec }) => formatHelp(spec)).join("\n");
}

/** Returns the top-level help, which lists all commands. */
export function formatOverview(): string {
  const width = Math.max(...commands.map(({ spec }) => spec.name.length));
  const lines = commands.map(
    ({ spec }) => `  ${spec.name.padEnd(width)}  ${spec.summary.split(". ")[0]?.replace(/\.$/, "") ?? ""}`,
  );
  return [
    "usage: d-engine COMMAND [ARGUMENTS] [OPTIONS]",
    "",
    ...lines,
    "",
    "Run d-engine COMMAND --help for details on a command.",
    "Exit status: 0 success, 1 negative result, 2 usage error, 3 unavailable, 4 rejected, 5 may have been applied.",
    "",
  ].join("\n");
}
