/** Binds the CLI to the real process: signals, standard streams and exit status. */
// oxlint-disable node/no-process-env -- the CLI reads its environment here
import { setMaxListeners } from "node:events";
import { isatty } from "node:tty";
import type { ProcessIo } from "./command.ts";
import { EXIT, type ExitCode } from "./exit.ts";
import { escapeControlChars } from "./output.ts";
import { DUPLICATE_SIGNAL_WINDOW_MS } from "../host/limits.ts";

/** Time that a command gets to clean up after a broken pipe, for example to release a lock. */
const BROKEN_PIPE_GRACE_MS = 2_000;

function createProcessIo(): ProcessIo {
  const controller = new AbortController();
  // Every in-flight call listens to the signal, and some commands make many concurrent calls.
  setMaxListeners(0, controller.signal);
  let firstSignalAt: number | undefined;
  let ignoresSigterm = false;
  const isUnderNpm = process.env["npm_lifecycle_event"] !== undefined;
  const onSignal = (signal: NodeJS.Signals): void => {
    const now = performance.now();
    if (firstSignalAt === undefined) {
      firstSignalAt = now;
      controller.abort(signal);
      return;
    }
    if (ignoresSigterm && signal === "SIGTERM") return;
    if (isUnderNpm && now - firstSignalAt < DUPLICATE_SIGNAL_WINDOW_MS) return;
    // A second signal exits immediately, with the shell's conventional status for that signal.
    process.exit(signal === "SIGINT" ? 130 : 143);
  };
  process.on("SIGINT", onSignal);
  process.on("SIGTERM", onSignal);
  // A bug in the CLI. Whatever it was doing may have been applied.
  process.on("uncaughtException", (error) => {
    onNodeMessage("error", `d-engine: ${error.stack ?? error.message}`);
    process.exit(EXIT.mayHaveApplied);
  });
  process.stdout.on("error", (error: NodeJS.ErrnoException) => {
    // A broken pipe, as with `| head -1`, is not an error.
    const isBrokenPipe = error.code === "EPIPE";
    if (!isBrokenPipe) process.stderr.write(`d-engine: failed to write output: ${error.code ?? error.message}\n`);
    const code = isBrokenPipe ? EXIT.ok : EXIT.rejected;
    outputExitCode ??= code;
    controller.abort("output");
    setTimeout(() => process.exit(code), BROKEN_PIPE_GRACE_MS).unref();
  });
  process.stderr.on("error", () => {});
  const { isTTY } = process.stdout;
  return {
    environment: process.env,
    get stdin() {
      return process.stdin;
    },
    isTerminal: { stdin: isatty(0), stdout: isTTY, stderr: process.stderr.isTTY },
    signal: controller.signal,
    ignoreRepeatedSigterm: () => {
      ignoresSigterm = true;
    },
    onHangup: (callback) => {
      process.on("SIGHUP", callback);
    },
    onNodeMessage: (callback) => {
      onNodeMessage = callback;
      // Remove Node's default listener, which would also print the warning.
      process.removeAllListeners("warning");
      process.on("warning", ({ name, message }) => callback("warn", `${name}: ${message}`));
    },
    print: (text) => {
      // The reader is gone, and a loop that prints would otherwise block forever.
      if (outputExitCode !== undefined) return Promise.resolve();
      const escaped = isTTY && typeof text === "string" ? escapeControlChars(text) : text;
      return new Promise((resolve) => {
        process.stdout.write(escaped, () => resolve());
      });
    },
    printStderr: (text) => {
      process.stderr.write(`${process.stderr.isTTY ? escapeControlChars(text) : text}\n`);
    },
    redrawStderr: process.stderr.isTTY ? (text) => void process.stderr.write(`\r${escapeControlChars(text)}`) : undefined,
  };
}

let outputExitCode: number | undefined;
let onNodeMessage = (_level: "warn" | "error", text: string): void => void process.stderr.write(`${text}\n`);

/** Runs a program in this process and sets the exit status. `run` must not reject. */
export async function runInProcess(run: (io: ProcessIo) => Promise<ExitCode>): Promise<void> {
  const code = await run(createProcessIo());
  // process.exit() would drop output that has not yet been flushed to a pipe.
  process.exitCode = outputExitCode ?? code;
}
