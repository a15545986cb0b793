/** Defines the commands that print one result, as text or JSON. */
import { Option } from "commander";
import type { Client } from "../client/client.ts";
import { EngineError } from "../errors.ts";
import { withClient } from "./client.ts";
import type { CommandLine } from "./command-line.ts";
import { printResult, CliCommand, type ProcessIo, OUTPUT_OPTION } from "./command.ts";
import { EXIT, usageError, type ExitCode } from "./exit.ts";
import { escapeControlChars, formatCell, formatTable } from "./output.ts";
import { REQUEST_OPTIONS, withRemote, type Remote } from "./remote.ts";

export interface CommandResult {
  readonly json: unknown;
  readonly text: string;
  /** Printed to stderr. */
  readonly warning?: string | undefined;
  /** Defaults to success. */
  readonly code?: ExitCode;
}

type Action = (line: CommandLine, io: ProcessIo) => Promise<CommandResult>;
type ClientAction = (client: Client, line: CommandLine, signal: AbortSignal) => Promise<CommandResult>;
export type RemoteAction = (remote: Remote, line: CommandLine, io: ProcessIo) => Promise<CommandResult>;

export const NAMESPACE_OPTION: Option = new Option("--namespace <prefix>", "Namespace that the application uses");

/** Starts the definition of a command that needs no server, or makes its own connections. */
export function resultCommand(usage: string, shared: readonly Option[] = [OUTPUT_OPTION]): CliCommand<Action> {
  return new CliCommand<Action>(usage, (action) => async (line, io) => report(await action(line, io), line, io)).addOptions(
    shared,
  );
}

/** Starts the definition of a command that makes gRPC calls. `wrap` adds what a family of commands has in common. */
export function remoteCommand(
  usage: string,
  wrap: (action: RemoteAction) => RemoteAction = (action) => action,
): CliCommand<RemoteAction> {
  return new CliCommand<RemoteAction>(
    usage,
    (action) => (line, io) => withRemote(line, io, async (remote) => report(await wrap(action)(remote, line, io), line, io)),
  ).addOptions(REQUEST_OPTIONS);
}

/** Starts the definition of a command that uses a connect() client. */
export function clientCommand(usage: string): CliCommand<ClientAction> {
  return new CliCommand<ClientAction>(
    usage,
    (action) => (line, io) =>
      withClient(line, io, async ({ client, signal }) => {
        try {
          return await report(await action(client, line, signal), line, io);
        } catch (error) {
          throw EngineError.is(error, "INVALID_ARGUMENT") ? usageError(error.message) : error;
        }
      }),
  ).addOptions(REQUEST_OPTIONS);
}

/** Like clientCommand(), with --namespace. */
export function recipeCommand(usage: string): CliCommand<ClientAction> {
  return clientCommand(usage).addOption(NAMESPACE_OPTION);
}

async function report(
  { json, text, warning, code = EXIT.ok }: CommandResult,
  line: CommandLine,
  io: ProcessIo,
): Promise<ExitCode> {
  await printResult(line, io, json, text);
  if (warning !== undefined) io.printStderr(warning);
  return code;
}

export function formatRows(rows: readonly (readonly (string | number)[])[]): string {
  return formatTable(rows.map((row) => row.map((cell) => escapeControlChars(formatCell(String(cell))))));
}
