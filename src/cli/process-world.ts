/** Binds the CLI to the real process: signals, standard streams and exit status. */
import { setMaxListeners } from "node:events";
import process from "node:process";
import { isatty } from "node:tty";
import type { World } from "./command.ts";
import { EXIT, type ExitCode } from "./exit.ts";
import { shownOnTerminal } from "./output.ts";

/** Time that a command gets to clean up after a broken pipe, for example to release a lock. */
const AFTER_PIPE_MS = 2_000;
/**
 * A terminal signals the whole process group, and npm then forwards the signal again. A second
 * signal within this window is treated as a duplicate.
 */
const SAME_SIGNAL_MS = 300;

function processWorld(): World {
  const controller = new AbortController();
  // Every in-flight call listens to the signal, and some commands make many concurrent calls.
  setMaxListeners(0, controller.signal);
  let firstAt: number | undefined;
  const isUnderNpm = process.env["npm_lifecycle_event"] !== undefined;
  const onSignal = (signal: NodeJS.Signals): void => {
    const now = performance.now();
    if (firstAt === undefined) {
      firstAt = now;
      controller.abort(signal);
      return;
    }
    if (isUnderNpm && now - firstAt < SAME_SIGNAL_MS) return;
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
    const isGone = error.code === "EPIPE";
    if (!isGone) process.stderr.write(`d-engine: failed to write output: ${error.code ?? error.message}\n`);
    const code = isGone ? EXIT.done : EXIT.refused;
    outputCode ??= code;
    controller.abort("output");
    setTimeout(() => process.exit(code), AFTER_PIPE_MS).unref();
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
      if (outputCode !== undefined) return Promise.resolve();
      const shown = isTTY && typeof text === "string" ? shownOnTerminal(text) : text;
      return new Promise((resolve) => {
        process.stdout.write(shown, () => resolve());
      });
    },
    say: (text) => {
      process.stderr.write(`${process.stderr.isTTY ? shownOnTerminal(text) : text}\n`);
    },
  };
}

let outputCode: number | undefined;
let onNodeMessage = (_level: "warn" | "error", text: string): void => void process.stderr.write(`${text}\n`);

/** Runs a program in this process and sets the exit status. `run` must not reject. */
export async function runInProcess(run: (world: World) => Promise<ExitCode>): Promise<void> {
  const code = await run(processWorld());
  // process.exit() would drop output that has not yet been flushed to a pipe.
  process.exitCode = outputCode ?? code;
}
