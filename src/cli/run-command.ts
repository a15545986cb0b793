/** Runs a command line and reports the outcome. */
import {
  isJson,
  OUTPUT_OPTION,
  ParseError,
  printResult,
  type CommandLine,
  type CliCommand,
  type ProcessIo,
  type CommandOutcome,
} from "./command.ts";
import { EXIT, toExitError, type ExitCode, usageError } from "./exit.ts";
import { findVariables } from "../options/variables.ts";
import { maskPostgresPasswords } from "../postgres/connection.ts";

/** The verbs of read-only commands, for which a lost response cannot hide an applied change. */
const READ_ONLY_VERB = /^(?:compare|doctor|export|get|hashkv|health|history|list.*|save|search|status|top|tree|watch)$/;

/** Advice for what etcdctl has under a different name, or what is unnecessary here. */
const ETCDCTL_HINTS: readonly (readonly [RegExp, string])[] = [
  [/^unknown command 'defrag'/, "space freed by compaction is reclaimed automatically"],
  [/^unknown command 'alarm'/, "alarms are shown by status, and clear automatically once their cause is resolved"],
  [/^unknown option '(?:-w|--write-out)\b/, "use --output instead"],
];

/** Never rejects: errors are reported on stderr and in the exit status. */
export async function runCommand(
  root: CliCommand,
  args: readonly string[],
  io: ProcessIo,
  run: (command: CliCommand, line: CommandLine) => Promise<CommandOutcome> = (command, line) => command.run(line, io),
): Promise<ExitCode> {
  let selected = root;
  try {
    const { command, line } = root.parseLine(args);
    selected = command;
    await checkVariables(io);
    // Validate the output format up front, so that a command never does its work and then fails to
    // print the result.
    if (command.options.includes(OUTPUT_OPTION)) isJson(line, io);
    const outcome = await run(command, line);
    if (typeof outcome === "number") return outcome;
    await printResult(line, io, outcome.json, outcome.text);
    if (outcome.warning !== undefined) io.printStderr(outcome.warning);
    return outcome.isNegative === true ? EXIT.negative : EXIT.ok;
  } catch (error) {
    if (!(error instanceof ParseError)) return reportFailure(error, selected, args, io);
    if (!error.showsHelp) return reportFailure(usageError(withHint(error)), error.command, args, io);
    if (error.code === EXIT.ok) await io.print(error.command.helpInformation());
    else io.printStderr(error.command.helpInformation().trimEnd());
    return error.code;
  }
}

/** A mistyped D_ENGINE_ENDPOINTS would send a write to another cluster. */
async function checkVariables({ environment }: ProcessIo): Promise<void> {
  const variables = findVariables(environment);
  if (variables.size > 0) (await import("../options/variable-names.ts")).checkVariableNames(variables.keys());
}

function withHint({ message, command }: ParseError): string {
  const hint = ETCDCTL_HINTS.find(([pattern]) => pattern.test(message))?.[1];
  if (hint !== undefined) return `${message}; ${hint}`;
  const mayBeArgument = /^unknown option '.*'$/.test(message) && command.registeredArguments.length > 0;
  return mayBeArgument ? `${message}; put arguments that start with - after --` : message;
}

async function reportFailure(error: unknown, command: CliCommand, args: readonly string[], io: ProcessIo): Promise<ExitCode> {
  const { code, message } = toExitError(error, !READ_ONLY_VERB.test(command.name()));
  if ((await command.fail?.(message, args, io)) === true) return code;
  io.printStderr(`d-engine: ${maskPostgresPasswords(message)}`);
  if (code === EXIT.usage) io.printStderr(`run ${`d-engine ${command.path}`.trimEnd()} --help for usage`);
  return code;
}
