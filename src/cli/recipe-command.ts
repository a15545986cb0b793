/** The parts that the commands of queues and other named recipes share: the namespace option and the output format. */
import type { Client } from "../client/client.ts";
import { EngineError } from "../errors.ts";
import { withClient } from "./client.ts";
import type { CommandLine, CommandSpec, OptionSpec } from "./command-line.ts";
import { printResult, type CliCommand } from "./command.ts";
import { EXIT, usageError, type ExitCode } from "./exit.ts";
import { escapeControlChars, formatTable } from "./output.ts";
import { REQUEST_OPTIONS } from "./remote.ts";

export interface CommandResult {
  readonly json: unknown;
  readonly text: string;
  /** Printed to stderr. */
  readonly warning?: string | undefined;
  /** Defaults to success. */
  readonly code?: ExitCode;
}

type Run = (client: Client, line: CommandLine, signal: AbortSignal) => Promise<CommandResult>;

export const TRUNCATED_LISTING = "the list is incomplete; specify a PREFIX to see the rest";

export function namespaceOption(noun: string): OptionSpec {
  return { name: "namespace", kind: "text", value: "PREFIX", help: `Namespace of the ${noun}` };
}

/** Returns a function that defines a command of the recipe `noun`. */
export function recipeCommands(noun: string): (spec: CommandSpec, run: Run) => CliCommand {
  return (spec, run) =>
    clientCommand({ ...spec, options: [...spec.options, namespaceOption(noun)] }, (client, line, signal) => {
      const namespace = line.text("namespace");
      return run(namespace === undefined ? client : client.namespace(namespace), line, signal);
    });
}

/** Defines a command that connects, and prints the result of `run`. */
export function clientCommand(spec: CommandSpec, run: Run): CliCommand {
  return {
    spec: { ...spec, options: [...spec.options, ...REQUEST_OPTIONS] },
    run: (line, io) =>
      withClient(line, io, async ({ client, signal }) => {
        try {
          const { json, text, warning, code = EXIT.ok } = await run(client, line, signal);
          await printResult(line, io, json, text);
          if (warning !== undefined) io.printStderr(warning);
          return code;
        } catch (error) {
          throw EngineError.is(error, "INVALID_ARGUMENT") ? usageError(error.message) : error;
        }
      }),
  };
}

export function formatRows(rows: readonly (readonly (string | number)[])[]): string {
  return formatTable(rows.map((row) => row.map((cell) => escapeControlChars(String(cell)))));
}
