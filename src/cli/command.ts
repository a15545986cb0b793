/**
 * Defines a CLI command: its command-line spec and the function that runs it. Also defines
 * --output, which selects text or JSON output.
 */
import { addAbortSignal, type Readable } from "node:stream";
import type { CommandLine, CommandSpec, OptionSpec } from "./command-line.ts";
import { EXIT, ExitError, usageError, type ExitCode } from "./exit.ts";
import { STDIN_BYTES_MAX } from "./limits.ts";

/** A command's view of its process. Tests inject their own, and need not spawn a process. */
export interface ProcessIo {
  readonly environment: Readonly<Record<string, string | undefined>>;
  readonly stdin: Readable;
  /** Whether each stream is a terminal. */
  readonly isTerminal: { readonly stdin: boolean; readonly stdout: boolean; readonly stderr: boolean };
  /** Aborted on the first SIGINT or SIGTERM. A second one terminates the process. */
  readonly signal: AbortSignal;
  /** Registers a SIGHUP handler, after which SIGHUP no longer terminates the process. */
  onHangup(callback: () => void): void;
  /** Redirects to `callback` what Node.js would write to stderr: warnings and uncaught errors. */
  onNodeMessage(callback: (level: "warn" | "error", text: string) => void): void;
  /** Prints a result. Resolves when stdout can take more, so that a slow reader applies backpressure. */
  print(text: string | Uint8Array): Promise<void>;
  /** Prints anything other than a result, to stderr. */
  printStderr(text: string): void;
  /** Overwrites the current line of stderr, without ending it. Undefined unless stderr is a terminal. */
  readonly redrawStderr?: ((text: string) => void) | undefined;
}

/** A CLI command. */
export interface CliCommand {
  readonly spec: CommandSpec;
  run(line: CommandLine, io: ProcessIo): Promise<ExitCode>;
  /**
   * Custom reporting of why the command cannot run. Returns false to fall back to the default error
   * output.
   */
  fail?(message: string, args: readonly string[], io: ProcessIo): Promise<boolean>;
}

export const OUTPUT_OPTION: OptionSpec = {
  name: "output",
  short: "o",
  kind: "text",
  choices: ["text", "json"],
  help: "Output format. Default: D_ENGINE_OUTPUT, text",
};

/**
 * Reads --output, falling back to D_ENGINE_OUTPUT. Throws ExitError (usage) if the variable is
 * neither text nor json.
 */
export function isJson(line: CommandLine, io: ProcessIo): boolean {
  const output = line.text("output") ?? io.environment["D_ENGINE_OUTPUT"] ?? "text";
  if (output !== "text" && output !== "json")
    throw usageError(`D_ENGINE_OUTPUT must be text or json, not ${JSON.stringify(output)}`);
  return output === "json";
}

/** Prints `json` if JSON output is selected, and `text` otherwise. */
export function printResult(line: CommandLine, io: ProcessIo, json: unknown, text: string): Promise<void> {
  return io.print(isJson(line, io) ? `${JSON.stringify(json)}\n` : text);
}

/** Reads all of stdin. Rejects with an ExitError if it is too large or a signal interrupts the read. */
export async function readStdin(io: ProcessIo): Promise<Uint8Array> {
  const chunks: Buffer[] = [];
  let bytes = 0;
  const stdin = addAbortSignal(io.signal, io.stdin);
  if (io.isTerminal.stdin) io.printStderr("reading from standard input; press Ctrl-D to finish");
  try {
    for await (const chunk of stdin) {
      const buffer = Buffer.from(chunk as Uint8Array | string);
      chunks.push(buffer);
      bytes += buffer.length;
      if (bytes > STDIN_BYTES_MAX) throw new ExitError(EXIT.usage, `standard input exceeds ${STDIN_BYTES_MAX >> 20} MiB`);
    }
  } catch (error) {
    if (io.signal.aborted) throw new ExitError(EXIT.unavailable, "interrupted", { cause: error });
    throw error;
  }
  return Buffer.concat(chunks);
}
