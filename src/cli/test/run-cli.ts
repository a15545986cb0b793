/** Runs the CLI in-process with in-memory streams, capturing each command's output and exit status. */
import { Readable } from "node:stream";
import type { ProcessIo } from "../command.ts";
import type { ExitCode } from "../exit.ts";
import { runProgram } from "../program.ts";

export interface CliResult {
  readonly code: ExitCode;
  readonly stdout: string;
  /** The raw output, for binary data. */
  readonly bytes: Uint8Array;
  readonly stderr: string;
}

export interface RunOptions {
  readonly stdin?: string | Uint8Array | Readable;
  readonly environment?: Readonly<Record<string, string>>;
  readonly signal?: AbortSignal;
  /** Whether `stdin` is an interactive terminal. */
  readonly isTty?: boolean;
  /** Called with each chunk of output. */
  readonly onPrint?: (text: string) => void;
}

/** Runs one command line. Never rejects. */
export async function run(args: readonly string[], options: RunOptions = {}): Promise<CliResult> {
  const stdoutChunks: Buffer[] = [];
  const stderrLines: string[] = [];
  const world: ProcessIo = {
    environment: options.environment ?? {},
    stdin:
      options.stdin instanceof Readable
        ? options.stdin
        : Readable.from(options.stdin === undefined ? [] : [Buffer.from(options.stdin)]),
    isTerminal: { stdin: options.isTty === true, stdout: false, stderr: false },
    signal: options.signal ?? new AbortController().signal,
    onHangup() {},
    onNodeMessage() {},
    print: (text) => {
      stdoutChunks.push(Buffer.from(text));
      options.onPrint?.(Buffer.from(text).toString());
      return Promise.resolve();
    },
    printStderr: (text) => {
      stderrLines.push(`${text}\n`);
    },
  };
  const code = await runProgram(args, world);
  const bytes = Buffer.concat(stdoutChunks);
  return { code, stdout: bytes.toString(), bytes, stderr: stderrLines.join("") };
}
