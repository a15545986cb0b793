/** Runs a command with its arguments and reports the outcome. */
import { helpOf, parseCommandLine } from "./command-line.ts";
import { isJson, OUTPUT_OPTION, type ProgramCommand, type World } from "./command.ts";
import { EXIT, exitOf, type ExitCode } from "./exit.ts";

/** Read-only commands, for which a lost response cannot hide an applied change. */
const READS: ReadonlySet<string> = new Set([
  "get",
  "watch",
  "history",
  "status",
  "tree",
  "locks",
  "lease list",
  "lease timetolive",
  "member list",
  "endpoint status",
  "endpoint health",
  "endpoint hashkv",
  "snapshot save",
  "user get",
  "user list",
  "role get",
  "role list",
  "auth status",
  "limit list",
]);

/** Runs a command. Never rejects: errors are reported on stderr and in the exit status. */
export async function runCommand(command: ProgramCommand, rest: readonly string[], world: World): Promise<ExitCode> {
  try {
    const before = rest.includes("--") ? rest.slice(0, rest.indexOf("--")) : rest;
    if (before.includes("--help") || (before[0] === "-h" && before.length === 1)) {
      await world.print(helpOf(command.spec));
      return EXIT.done;
    }
    const line = parseCommandLine(command.spec, rest);
    // Validate the output format up front, so that a command never does its work and then fails to
    // print the result.
    if (command.spec.options.includes(OUTPUT_OPTION)) isJson(line, world);
    return await command.run(line, world);
  } catch (error) {
    return reportFailure(error, command, rest, world);
  }
}

/** Reports an error and resolves with its exit status. `command` is undefined if no command matched. */
export async function reportFailure(
  error: unknown,
  command: ProgramCommand | undefined,
  args: readonly string[],
  world: World,
): Promise<ExitCode> {
  const { code, message } = exitOf(error, command !== undefined && !READS.has(command.spec.name));
  if ((await command?.fail?.(message, args, world)) === true) return code;
  world.say(`d-engine: ${message}`);
  if (code === EXIT.usage && command !== undefined) world.say(`run d-engine ${command.spec.name} --help for usage`);
  return code;
}
