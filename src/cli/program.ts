/**
 * The CLI, independent of the process: finds the command on a command line, runs it and reports the
 * outcome.
 */
import { promptCommands } from "./commands/index.ts";
import { CliCommand, type ProcessIo } from "./command.ts";
import { isEtcdCommandLine } from "../options/server-settings.ts";
import type { ExitCode } from "./exit.ts";
import { createRoot, runWithRoot } from "./program-runner.ts";
import { serve } from "./commands/serve.ts";
import { createDevCommand } from "./commands/dev.ts";
import { configPrint, configCheck } from "./commands/config.ts";
import { createCompletionCommand } from "./commands/completion.ts";

const commands: readonly CliCommand[] = [serve, ...promptCommands, createDevCommand(runProgram), configPrint, configCheck];

/** The root of all commands. */
export const program: CliCommand = createRoot();

for (const command of [...commands, createCompletionCommand(program)]) {
  const [noun = "", verb] = command.path.split(" ");
  if (verb === undefined) program.addCommand(command);
  else {
    const group = program.commands.find((each) => each.name() === noun) ?? new CliCommand(noun).enablePositionalOptions();
    if (group.parent === null) program.addCommand(group);
    group.addCommand(command).summary(group.commands.map((each) => each.name()).join(", "));
  }
}

/** Runs one command line. Never rejects: errors are reported on stderr and through the exit status. */
export function runProgram(args: readonly string[], io: ProcessIo): Promise<ExitCode> {
  return runWithRoot(program, withImpliedCommand(args), io);
}

function withImpliedCommand(args: readonly string[]): readonly string[] {
  // etcd ignores -v, so on its own it would start a server.
  if (args[0] === "--version" || args[0] === "-version" || args.join() === "-v") return ["version", "--output=text"];
  // commander's help command looks only one level down.
  if (args[0] === "help" && args.length > 2) return [...args.slice(1), "--help"];
  return isEtcdCommandLine(args) ? ["serve", ...args] : args;
}
