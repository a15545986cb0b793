/** Runs a command with its arguments and reports the outcome. */
import { formatHelp, parseCommandLine } from "./command-line.ts";
import { isJson, OUTPUT_OPTION, type CliCommand, type ProcessIo } from "./command.ts";
import { EXIT, toExitError, type ExitCode } from "./exit.ts";

/** Read-only commands, for which a lost response cannot hide an applied change. */
const READ_ONLY_COMMANDS: ReadonlySet<string> = new Set([
  "get",
  "watch",
  "history",
  "export",
  "status",
  "doctor",
  "slow-requests",
  "events",
  "tree",
  "locks",
  "semaphores",
  "search",
  "schedules",
  "schedules runs",
  "distribution list",
  "distribution get",
  "lease list",
  "lease timetolive",
  "member list",
  "endpoint status",
  "endpoint health",
  "endpoint hashkv",
  "snapshot save",
  "compare",
  "user get",
  "user list",
  "role get",
  "role list",
  "auth status",
  "limit list",
]);

/** Runs a command. Never rejects: errors are reported on stderr and in the exit status. */
export async function runCommand(command: CliCommand, rest: readonly string[], io: ProcessIo): Promise<ExitCode> {
  try {
    const ownArgs = rest.includes("--") ? rest.slice(0, rest.indexOf("--")) : rest;
    if (ownArgs.includes("--help") || (ownArgs[0] === "-h" && ownArgs.length === 1)) {
      await io.print(formatHelp(command.spec));
      return EXIT.ok;
    }
    const line = parseCommandLine(command.spec, rest);
    // Validate the output format up front, so that a command never does its work and then fails to
    // print the result.
    if (command.spec.options.includes(OUTPUT_OPTION)) isJson(line, io);
    return await command.run(line, io);
  } catch (error) {
    return reportFailure(error, command, rest, io);
  }
}

/** Reports an error and resolves with its exit status. `command` is undefined if no command matched. */
export async function reportFailure(
  error: unknown,
  command: CliCommand | undefined,
  args: readonly string[],
  io: ProcessIo,
): Promise<ExitCode> {
  const { code, message } = toExitError(error, command !== undefined && !READ_ONLY_COMMANDS.has(command.spec.name));
  if ((await command?.fail?.(message, args, io)) === true) return code;
  io.printStderr(`d-engine: ${message}`);
  if (code === EXIT.usage && command !== undefined) io.printStderr(`run d-engine ${command.spec.name} --help for usage`);
  return code;
}
