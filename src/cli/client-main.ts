/** Runs any command but `serve`. Scripts call `get`, `put` and `delete` in loops, so these start without the other commands. */
import type { CliCommand } from "./command.ts";
import { kvCommands } from "./commands/kv.ts";
import { REQUEST_OPTIONS } from "./connection.ts";
import { runInProcess } from "./process-io.ts";
import { createRoot, runWithRoot } from "./program-runner.ts";

export async function clientMain(args: readonly string[]): Promise<void> {
  const command = findKeyCommand(args);
  if (command !== undefined) return await runInProcess((io) => runWithRoot(createRoot().addCommand(command), args, io));
  const { runProgram } = await import("./program.ts");
  await runInProcess((io) => runProgram(args, io));
}

/** Returns the command on keys that the line names, provided that only client options precede it. */
export function findKeyCommand([first, ...rest]: readonly string[]): CliCommand | undefined {
  if (first === undefined) return undefined;
  const option = REQUEST_OPTIONS.find(({ long }) => long === first.split("=")[0]);
  if (option === undefined) return kvCommands.find((command) => [command.name(), ...command.aliases()].includes(first));
  return findKeyCommand(option.required && !first.includes("=") ? rest.slice(1) : rest);
}
