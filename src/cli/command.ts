/**
 * Defines a CLI command: its command-line spec and the function that runs it. Also defines
 * --output, which selects text or JSON output.
 */
import { addAbortSignal, type Readable } from "node:stream";
import type { CommandLine, CommandSpec, OptionSpec } from "./command-line.ts";
import { EXIT, ExitError, usageError, type ExitCode } from "./exit.ts";

/** A command's view of its process. Tests inject their own, and need not spawn a process. */
export interface World {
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
  say(text: string): void;
}

/** A CLI command. */
export interface ProgramCommand {
  readonly spec: CommandSpec;
  run(line: CommandLine, world: World): Promise<ExitCode>;
  /**
   * Custom reporting of why the command cannot run. Returns false to fall back to the default error
   * output.
   */
  fail?(message: string, args: readonly string[], world: World): Promise<boolean>;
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
export function isJson(line: CommandLine, world: World): boolean {
  const output = line.text("output") ?? world.environment["D_ENGINE_OUTPUT"] ?? "text";
  if (output !== "text" && output !== "json")
    throw usageError(`D_ENGINE_OUTPUT must be text or json, not ${JSON.stringify(output)}`);
  return output === "json";
}

/** Prints `json` if JSON output is selected, and `text` otherwise. */
export function printAnswer(line: CommandLine, world: World, json: unknown, text: string): Promise<void> {
  return world.print(isJson(line, world) ? `${JSON.stringify(json)}\n` : text);
}

/** No server accepts a larger request. */
const STDIN_BYTES_MAX = 64 << 20;

/** Reads all of stdin. Rejects with an ExitError if it is too large or a signal interrupts the read. */
export async function readStdin(world: World): Promise<Uint8Array> {
  const pieces: Buffer[] = [];
  let bytes = 0;
  const stdin = addAbortSignal(world.signal, world.stdin);
  if (world.isTerminal.stdin) world.say("reading from standard input; press Ctrl-D to finish");
  try {
    for await (const piece of stdin) {
      const read = Buffer.from(piece as Uint8Array | string);
      pieces.push(read);
      bytes += read.length;
      if (bytes > STDIN_BYTES_MAX) throw new ExitError(EXIT.usage, `standard input exceeds ${STDIN_BYTES_MAX >> 20} MiB`);
    }
  } catch (error) {
    if (world.signal.aborted) throw new ExitError(EXIT.unavailable, "interrupted", { cause: error });
    throw error;
  }
  return Buffer.concat(pieces);
}
