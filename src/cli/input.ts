/** Reads values, replies and passwords from stdin. On a terminal, a password is not echoed. */
import { addAbortSignal, type Readable } from "node:stream";
import { setImmediate } from "node:timers/promises";
import type { ReadStream } from "node:tty";
import { decodeTypedText } from "../host/text.ts";
import type { ProcessIo } from "./command.ts";
import { blameUsage, EXIT, ExitError, usageError } from "./exit.ts";

/** Maximum size of a value read from standard input. No server accepts a larger request. */
const STDIN_BYTES_MAX = 64 << 20;
/** Maximum length of a password line. It only stops runaway input: bcrypt accepts at most 72 bytes. */
const PASSWORD_INPUT_BYTES_MAX = 4_096;
/** In raw mode, the terminal delivers these keys as bytes instead of acting on them. */
const KEYS = { interrupt: 3, endOfInput: 4, backspace: 8, lineFeed: 10, enter: 13, eraseLine: 21, erase: 127 };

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

/** Reads the reply to a question, trimmed and in lowercase. It is empty after a signal or at the end of input. */
export async function readReply({ stdin, signal }: ProcessIo): Promise<string> {
  // Few commands prompt, and an import would slow down all of them.
  const lines = process.getBuiltinModule("node:readline").createInterface({ input: stdin, signal });
  try {
    for await (const reply of lines) return reply.trim().toLowerCase();
    return "";
  } finally {
    lines.close();
  }
}

/**
 * Reads one line, leaving the rest of stdin for the command. `prompt` is shown only on a
 * terminal. Rejects with an ExitError if there is no password or a signal interrupts the read.
 */
export async function readPassword(io: ProcessIo, prompt: string): Promise<string> {
  const stdin: Readable & Partial<Pick<ReadStream, "setRawMode">> = io.stdin;
  const isInteractive = io.isTerminal.stdin;
  // Disable echo before prompting, so that early keystrokes are not shown.
  if (isInteractive) stdin.setRawMode?.(true);
  try {
    if (isInteractive) io.printStderr(`${prompt}:`);
    const line = await readLine(stdin, isInteractive, io.signal);
    const password = blameUsage(prompt, () => decodeTypedText(line)).replace(/\r$/, "");
    if (password === "")
      throw usageError(isInteractive ? "password must not be empty" : `expected the ${prompt} on standard input`);
    return password;
  } finally {
    if (isInteractive) stdin.setRawMode?.(false);
    await stopReading(stdin);
  }
}

/**
 * Node.js stops reading stdin on the "pause" event, but a pipe that was paused while delivering data resumes
 * reading, and would keep this process alive until the pipe's writer exits. This function therefore emits the
 * event again.
 */
async function stopReading(stdin: Readable): Promise<void> {
  await setImmediate();
  stdin.emit("pause");
  await setImmediate();
}

function readLine(stdin: Readable, isInteractive: boolean, signal: AbortSignal): Promise<Uint8Array> {
  if (stdin.readableEnded) return Promise.resolve(new Uint8Array());
  return new Promise((resolve, reject) => {
    const line: number[] = [];
    const finish = (error?: Error): void => {
      stdin.off("data", onData).off("end", finish).off("error", finish).pause();
      signal.removeEventListener("abort", interrupt);
      if (error === undefined) resolve(Uint8Array.from(line));
      else reject(error);
    };
    const interrupt = (): void => finish(new ExitError(EXIT.unavailable, "interrupted"));
    const onData = (chunk: Uint8Array | string): void => {
      const bytes = Buffer.from(chunk);
      for (const [i, byte] of bytes.entries()) {
        if (byte === KEYS.lineFeed || (isInteractive && (byte === KEYS.enter || byte === KEYS.endOfInput))) {
          finish();
          if (i + 1 < bytes.length) stdin.unshift(bytes.subarray(i + 1));
          return;
        }
        if (isInteractive && byte === KEYS.interrupt) return interrupt();
        if (isInteractive) applyKeystroke(line, byte);
        else line.push(byte);
        if (line.length > PASSWORD_INPUT_BYTES_MAX)
          return finish(usageError(`password exceeds ${PASSWORD_INPUT_BYTES_MAX} bytes`));
      }
    };
    if (signal.aborted) return interrupt();
    signal.addEventListener("abort", interrupt);
    stdin.on("data", onData).on("end", finish).on("error", finish).resume();
  });
}

/** Appends a typed byte to the line, or applies an erase key. */
function applyKeystroke(line: number[], byte: number): void {
  if (byte === KEYS.eraseLine) line.length = 0;
  else if (byte !== KEYS.erase && byte !== KEYS.backspace) line.push(byte);
  // UTF-8 continuation bytes start with the bits 10.
  else while (((line.pop() ?? 0) & 0xc0) === 0x80);
}
