/** Starts and stops the commands that `lock`, `watch` and `queue work` run, together with the processes that those start. */
import { spawnSync, type ChildProcess, type SpawnOptions } from "node:child_process";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import type * as crossSpawn from "cross-spawn";
import { messageOf } from "../errors.ts";
import { bestEffort } from "../host/best-effort.ts";
import { createNodeRandom } from "../host/node-random.ts";
import { randomId } from "../host/random.ts";
import { usageError } from "./exit.ts";
import { DESCENDANTS_POLL_MS } from "./limits.ts";
import loadPackage from "./load-package.cts";
import { isInOwnGroup, ownSession, ProcessTree } from "./process-tree.ts";

const IS_WINDOWS = process.platform === "win32";
/** Timeout for terminating a process tree on Windows, which blocks the CLI and normally takes a fraction of a second. */
const TASKKILL_TIMEOUT_MS = 10_000;
/** After a suspension, overdue timers get this long to kill a command that has lost its lock, before it is continued. */
const RESUME_DELAY_MS = 100;
/** The signals beside SIGINT and SIGTERM that would end the CLI at once, and that Node.js can safely handle. */
const FATAL_SIGNALS = [
  "SIGHUP",
  "SIGQUIT",
  "SIGABRT",
  "SIGUSR2",
  "SIGALRM",
  "SIGVTALRM",
  "SIGPROF",
  "SIGXCPU",
  "SIGIO",
  "SIGPWR",
  "SIGSYS",
  "SIGTRAP",
  "SIGSTKFLT",
];

/** What a terminal sends to its whole foreground process group for Ctrl-C and Ctrl-\. */
const KEYBOARD_SIGNALS = ["SIGINT", "SIGQUIT"] as const;

/** The commands that have not been disposed of. */
const running = new Set<ChildCommand>();

/** Until it is disposed of, the CLI neither exits nor is suspended without it. */
export class ChildCommand implements Disposable {
  readonly process: ChildProcess;
  readonly #tree: ProcessTree;
  readonly #isDetached: boolean;
  #wasSignaled = false;

  /** Like Node.js's spawn(), but on Windows also runs batch files, such as npm. */
  constructor([file = "", ...args]: readonly string[], options: SpawnOptions) {
    const { spawn } = (loadPackage as (name: string) => unknown)("cross-spawn") as typeof crossSpawn;
    // The name is unique, so that a nested d-engine does not overwrite it.
    const variable = `_D_ENGINE_COMMAND_${randomId(createNodeRandom())}`;
    this.#tree = new ProcessTree(variable);
    this.#isDetached = options.detached === true;
    running.add(this);
    if (running.size === 1) listen("on");
    try {
      this.process = spawn(file, args, { ...options, env: { ...options.env, [variable]: "1" } });
    } catch (error) {
      this[Symbol.dispose]();
      throw usageError(describeSpawnError(file, error));
    }
  }

  /**
   * Until the result is disposed of, leaves the keyboard's signals to a command that receives them too, as system(3) does. One
   * that has left the process group, like `timeout`, receives none.
   */
  yieldKeyboardSignals(): Disposable {
    const undo = new DisposableStack();
    for (const signal of KEYBOARD_SIGNALS) {
      const listeners = process.listeners(signal);
      const filter = (): void => {
        if (!IS_WINDOWS && !isInOwnGroup(this.#pid)) for (const listener of listeners) listener(signal);
      };
      // A signal without any listener would end the process, so each replacement is added first.
      process.on(signal, filter);
      for (const listener of listeners) process.off(signal, listener);
      undo.defer(() => {
        for (const listener of listeners) process.on(signal, listener);
        process.off(signal, filter);
      });
    }
    return undo;
  }

  /** Signals the command and its descendants. Windows has no signals, so there they are terminated. */
  kill(signal: NodeJS.Signals): void {
    this.#wasSignaled ||= signal === "SIGTERM" || signal === "SIGKILL";
    if (IS_WINDOWS) return this.#terminateOnWindows();
    const signaled = new Set<number>();
    // A process may fork between the listing and its signal. One that handles SIGTERM may fork in order to clean up.
    for (let count = -1; signaled.size > count;) {
      count = signaled.size;
      const pids = new Set([this.#pid ?? [], this.#tree.list(this.#pid).map(({ pid }) => pid)].flat());
      for (const pid of pids.difference(signaled)) {
        bestEffort(() => process.kill(pid, signal));
        signaled.add(pid);
      }
      if (signal !== "SIGKILL" && signal !== "SIGSTOP") return;
    }
  }

  /**
   * Call it once the command has exited. Resolves when its background processes have too, and calls `onWait` if there are any. A
   * daemon, which has a session of its own, is waited for only after kill().
   */
  async waitForDescendants(onWait?: (pids: readonly number[]) => void): Promise<void> {
    if (IS_WINDOWS || this.process.pid === undefined) return;
    const session = this.#isDetached ? this.process.pid : ownSession();
    for (let report = onWait; ; report = undefined) {
      const left = this.#tree.list(undefined).filter((each) => this.#wasSignaled || each.session === session);
      if (left.length === 0) return;
      report?.(left.map(({ pid }) => pid));
      await sleep(DESCENDANTS_POLL_MS);
    }
  }

  [Symbol.dispose](): void {
    if (running.delete(this) && running.size === 0) listen("off");
  }

  /** Undefined once the command has exited, because its ID may then be reused. */
  get #pid(): number | undefined {
    return this.process.exitCode === null && this.process.signalCode === null ? this.process.pid : undefined;
  }

  #terminateOnWindows(): void {
    if (this.#pid === undefined) return;
    // oxlint-disable-next-line node/no-process-env -- Windows announces its directory only here
    const taskkill = path.join(process.env["SystemRoot"] ?? "C:\\Windows", "System32", "taskkill.exe");
    // Synchronous, so that the shell's exit cannot release a lock while a descendant still runs.
    spawnSync(taskkill, ["/f", "/t", "/pid", String(this.#pid)], { stdio: "ignore", timeout: TASKKILL_TIMEOUT_MS });
    this.process.kill();
  }
}

function listen(method: "on" | "off"): void {
  process[method]("exit", killAll);
  if (IS_WINDOWS) return;
  for (const signal of FATAL_SIGNALS) process[method](signal, interrupt);
  // SIGTTIN stops the process group of a background job that reads from the terminal, but not its descendants in other groups.
  for (const signal of ["SIGTSTP", "SIGTTIN"]) process[method](signal, suspend);
}

/** The CLI exits at once after a second interrupt, or after a bug. */
function killAll(): void {
  for (const command of running) command.kill("SIGKILL");
}

function interrupt(): void {
  process.kill(process.pid, "SIGTERM");
}

/** A suspended CLI renews no lease, so its commands must not run meanwhile. */
function suspend(): void {
  for (const command of running) command.kill("SIGSTOP");
  process.kill(process.pid, "SIGSTOP");
  setTimeout(() => running.forEach((command) => command.kill("SIGCONT")), RESUME_DELAY_MS);
}

export function describeSpawnError(file: string, error: unknown): string {
  const { code } = error as NodeJS.ErrnoException;
  const failure = `cannot run ${JSON.stringify(file)}`;
  if (code === "ENOENT")
    return `${failure}: command not found; check PATH, and pass each argument separately, as no shell is used`;
  return `${failure}: ${code === "EACCES" ? "permission denied; check that it is an executable file" : messageOf(error)}`;
}
