/**
 * Defines a command: its entry in the table of command lines, and the function that runs it. The
 * option --output is here too, which chooses the format of every answer: text or JSON.
 */
import { addAbortSignal, type Readable } from "node:stream";
import type { CommandLine, CommandSpec, OptionSpec } from "./command-line.ts";
import { EXIT, ExitError, usageError, type ExitCode } from "./exit.ts";

/**
 * Everything that a command sees of its process. Tests give it another one, and need no process.
 */
export interface World {
  readonly environment: Readonly<Record<string, string | undefined>>;
  readonly stdin: Readable;
  /** Says for each stream whether a person is at the other end. */
  readonly isTerminal: { readonly stdin: boolean; readonly stdout: boolean; readonly stderr: boolean };
  /** Aborts at the first SIGINT or SIGTERM. The second one ends the process. */
  readonly signal: AbortSignal;
  /** Calls back at each SIGHUP. Then SIGHUP no longer ends the process. */
  onHangup(callback: () => void): void;
  /**
   * Sends to `callback` what Node.js would write to standard error: warnings, and errors that
   * nobody caught.
   */
  onNodeMessage(callback: (level: "warn" | "error", text: string) => void): void;
  /**
   * Prints a result. Resolves when there is room for more, so that a slow reader slows the command
   * down.
   */
  print(text: string | Uint8Array): Promise<void>;
  /** Prints everything that is not a result, to standard error. */
  say(text: string): void;
}

/** One command of the program. */
export interface ProgramCommand {
  readonly spec: CommandSpec;
  run(line: CommandLine, world: World): Promise<ExitCode>;
  /**
   * Reports in its own way why the command cannot run. Returns false to have the error printed as
   * for other commands.
   */
  fail?(message: string, args: readonly string[], world: World): Promise<boolean>;
}

export const OUTPUT_OPTION: OptionSpec = {
  name: "output",
  short: "o",
  kind: "text",
  choices: ["text", "json"],
  help: "Prints the answer in this format. Default: D_ENGINE_OUTPUT, text",
};

/**
 * Follows --output, or else D_ENGINE_OUTPUT. Throws ExitError (usage) if the variable has any
 * other value than text and json.
 */
export function isJson(line: CommandLine, world: World): boolean {
  const output = line.text("output") ?? world.environment["D_ENGINE_OUTPUT"] ?? "text";
  if (output !== "text" && output !== "json")
    throw usageError(`D_ENGINE_OUTPUT must be text or json, not ${JSON.stringify(output)}`);
  return output === "json";
}

/** Prints an answer: `json` for programs that want it, and otherwise `text`. */
export function printAnswer(line: CommandLine, world: World, json: unknown, text: string): Promise<void> {
  return world.print(isJson(line, world) ? `${JSON.stringify(json)}\n` : text);
}

/** No server accepts a larger request. */
const STDIN_BYTES_MAX = 64 << 20;

/**
 * Reads all of standard input. Rejects with an ExitError if it is too large, or if a signal comes
 * first.
 */
export async function readStdin(world: World): Promise<Uint8Array> {
  const pieces: Buffer[] = [];
  let bytes = 0;
  const stdin = addAbortSignal(world.signal, world.stdin);
  if (world.isTerminal.stdin) world.say("reading standard input; Ctrl-D ends it");
  try {
    for await (const piece of stdin) {
      const read = Buffer.from(piece as Uint8Array | string);
      pieces.push(read);
      bytes += read.length;
      if (bytes > STDIN_BYTES_MAX) throw new ExitError(EXIT.usage, "standard input is larger than 64 MiB");
    }
  } catch (error) {
    if (world.signal.aborted) throw new ExitError(EXIT.unavailable, "interrupted", { cause: error });
    throw error;
  }
  return Buffer.concat(pieces);
}
