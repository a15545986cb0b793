/** The program's process: its signals, its streams and its exit code. */
import { setMaxListeners } from "node:events";
import process from "node:process";
import { isatty } from "node:tty";
import type { World } from "./command.ts";
import { EXIT, type ExitCode } from "./exit.ts";
import { shownOnTerminal } from "./output.ts";

/**
 * When nobody reads the output any more, a command still has this long, for example to give a lock
 * back.
 */
const AFTER_PIPE_MS = 2_000;
/**
 * A terminal sends a signal to the whole process group. npm then passes it on once more. A second
 * signal within this time is the same one.
 */
const SAME_SIGNAL_MS = 300;

function processWorld(): World {
  const controller = new AbortController();
  // Each call under way listens to the signal, and some commands make many calls at a time.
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
    // The second signal ends the process at once, with the code that shells use for that signal.
    process.exit(signal === "SIGINT" ? 130 : 143);
  };
  process.on("SIGINT", onSignal);
  process.on("SIGTERM", onSignal);
  // The program has a defect. Whatever it was doing may have been done.
  process.on("uncaughtException", (error) => {
    onNodeMessage("error", `d-engine: ${error.stack ?? error.message}`);
    process.exit(EXIT.mayHaveApplied);
  });
  process.stdout.on("error", (error: NodeJS.ErrnoException) => {
    // The reader of the output has gone, as with `| head -1`. That is no error.
    const isGone = error.code === "EPIPE";
    if (!isGone) process.stderr.write(`d-engine: the output cannot be written: ${error.code ?? error.message}\n`);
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
      // Node.js has its own listener, which would also write the warning.
      process.removeAllListeners("warning");
      process.on("warning", ({ name, message }) => callback("warn", `${name}: ${message}`));
    },
    print: (text) => {
      // Nobody reads. Without this, a loop that prints would wait for ever.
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

/** Runs a program in this process, and sets the exit code. `run` must not reject. */
export async function runInProcess(run: (world: World) => Promise<ExitCode>): Promise<void> {
  const code = await run(processWorld());
  // process.exit() would lose output that is still on its way into a pipe.
  process.exitCode = outputCode ?? code;
}
