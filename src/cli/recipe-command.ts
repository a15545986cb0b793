/** The parts that the commands of queues and other named recipes share: the namespace option and the output format. */
import type { Client } from "../client/client.ts";
import { EngineError } from "../errors.ts";
import { withClient } from "./client.ts";
import type { CommandLine, CommandSpec, OptionSpec } from "./command-line.ts";
import { printResult, type CliCommand } from "./command.ts";
import { EXIT, usageError } from "./exit.ts";
import { escapeControlChars, formatTable } from "./output.ts";
import { REQUEST_OPTIONS } from "./remote.ts";

type Run = (client: Client, line: CommandLine) => Promise<{ readonly json: unknown; readonly text: string }>;

export function namespaceOption(noun: string): OptionSpec {
  return { name: "namespace", kind: "text", value: "PREFIX", help: `Namespace of the ${noun}` };
}

/** Returns a function that defines a command of the recipe `noun`. */
export function recipeCommands(noun: string): (spec: CommandSpec, run: Run) => CliCommand {
  return (spec, run) => ({
    spec: { ...spec, options: [...spec.options, namespaceOption(noun), ...REQUEST_OPTIONS] },
    run: (line, io) =>
      withClient(line, io, async ({ client }) => {
        const namespace = line.text("namespace");
        try {
          const { json, text } = await run(namespace === undefined ? client : client.namespace(namespace), line);
          await printResult(line, io, json, text);
          return EXIT.ok;
        } catch (error) {
          throw EngineError.is(error, "INVALID_ARGUMENT") ? usageError(error.message) : error;
        }
      }),
  });
}

export function formatRows(rows: readonly (readonly (string | number)[])[]): string {
  return formatTable(rows.map((row) => row.map((cell) => escapeControlChars(String(cell)))));
}
