/**
 * The CLI, independent of the process: finds the command on a command line, runs it and reports the
 * outcome.
 */
import { commands } from "./commands/index.ts";
import { versionText } from "./commands/version.ts";
import { helpOf, nearest, type OptionSpec } from "./command-line.ts";
import { OUTPUT_OPTION, type ProgramCommand, type World } from "./command.ts";
import { isEtcdsCommandLine } from "./config/etcd-command-line.ts";
import { EXIT, usageError, type ExitCode } from "./exit.ts";
import { withPassword } from "./login.ts";
import { REMOTE_OPTIONS } from "./remote.ts";
import { reportFailure, runCommand } from "./run-command.ts";

/** Runs one command line. Never rejects: errors are reported on stderr and through the exit status. */
export async function runProgram(args: readonly string[], world: World): Promise<ExitCode> {
  try {
    const [first] = args;
    if (first === undefined) {
      world.say(overview().trimEnd());
      return EXIT.usage;
    }
    if (first === "help" || first === "--help" || first === "-h") {
      await world.print(helpFor(args.slice(1)));
      return EXIT.done;
    }
    if (first === "--version" || first === "-version") {
      await world.print(versionText());
      return EXIT.done;
    }
    const { command, rest } = findCommand(isEtcdsCommandLine(first) ? ["serve", ...args] : commandFirst(args));
    const run: ProgramCommand["run"] = async (line) => command.run(await withPassword(line, command.spec.options, world), world);
    return await runCommand({ ...command, run }, rest, world);
  } catch (error) {
    return reportFailure(error, undefined, args, world);
  }
}

/** Moves any leading global options to after the command name. */
function commandFirst(args: readonly string[]): readonly string[] {
  const common = new Map<string, OptionSpec>();
  for (const option of [...REMOTE_OPTIONS, OUTPUT_OPTION]) {
    common.set(`--${option.name}`, option);
    if (option.short !== undefined) common.set(`-${option.short}`, option);
  }
  let at = 0;
  for (let arg = args[at]; arg !== undefined; arg = args[at]) {
    const option = common.get(arg.split("=", 1)[0] ?? "");
    if (option === undefined) break;
    at += option.kind === "flag" || arg.includes("=") ? 1 : 2;
  }
  if (at === 0) return args;
  const length = isTwoWords(args.slice(at)) ? 2 : 1;
  return [...args.slice(at, at + length), ...args.slice(0, at), ...args.slice(at + length)];
}

const isTwoWords = (args: readonly string[]): boolean => commands.some(({ spec }) => spec.name === args.slice(0, 2).join(" "));

/** etcdctl commands that have a different name here or are unnecessary. */
const ETCDCTLS: Readonly<Record<string, string>> = {
  compaction: "use compact instead",
  defrag: "space freed by compaction is reclaimed automatically",
  alarm: "alarms are shown by status, and clear automatically once their cause is resolved",
};

/** Finds the command whose name is the longest prefix of the arguments. */
function findCommand(args: readonly string[]): { readonly command: ProgramCommand; readonly rest: readonly string[] } {
  for (const length of [2, 1]) {
    const name = args.slice(0, length).join(" ");
    const command = commands.find(({ spec }) => spec.name === name);
    if (command !== undefined) return { command, rest: args.slice(length) };
  }
  const [first = "", second] = args;
  const within = commands.filter(({ spec }) => spec.name.startsWith(`${first} `)).map(({ spec }) => spec.name);
  if (within.length > 0) {
    const asked = second === undefined || second.startsWith("-");
    throw usageError(
      `${asked ? `${first} requires a subcommand` : `unknown command ${first} ${second}`}; available: ${within.join(", ")}`,
    );
  }
  const ours = Object.hasOwn(ETCDCTLS, first) ? ETCDCTLS[first] : undefined;
  if (ours !== undefined) throw usageError(`unknown command ${JSON.stringify(first)}: ${ours}`);
  const near = nearest(
    first,
    commands.map(({ spec }) => spec.name.split(" ")[0] ?? ""),
  );
  throw usageError(
    `unknown command ${JSON.stringify(first)}${near === undefined ? "" : `; did you mean ${near}?`} (run d-engine --help for a list)`,
  );
}

/** Returns the help for one command, a command group or the whole CLI. Throws ExitError (usage). */
function helpFor(words: readonly string[]): string {
  if (words.length === 0) return overview();
  const name = words.join(" ");
  const within = commands.filter(({ spec }) => spec.name === name || spec.name.startsWith(`${name} `));
  return within.length === 0 ? helpOf(findCommand(words).command.spec) : within.map(({ spec }) => helpOf(spec)).join("\n");
}

/** Returns the top-level help, which lists all commands. */
export function overview(): string {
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
