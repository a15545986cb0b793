/**
 * Runs child processes, usually this CLI: servers that report readiness, and commands with pipes
 * and signals. Each is terminated when its test ends.
 */
import { spawn, type ChildProcess } from "node:child_process";
import { tmpdir } from "node:os";
import path from "node:path";
import type { CleanupScope } from "../../server/test/wire.ts";
import { CLI } from "../../../test/support/paths.ts";
import { temporaryDirectory } from "../../../test/support/temporary-directory.ts";

const OUTPUT_TIMEOUT_MS = 100_000;

export interface CliProcessOptions {
  /** A program to run instead of this CLI. */
  readonly command?: readonly string[];
  readonly environment?: Readonly<Record<string, string>>;
  readonly cwd?: string;
  /** Whether to start it in its own process group, as a terminal does. */
  readonly isGroupLeader?: boolean;
}

/** A running CLI process. */
export class CliProcess {
  readonly child: ChildProcess;
  /** Resolves with the exit status, or with the signal that terminated the process. */
  readonly exited: Promise<number | string>;
  #stdout = "";
  #stderr = "";
  #hasExited = false;
  readonly #listeners = new Set<() => void>();

  constructor(context: CleanupScope, args: readonly string[], options: CliProcessOptions = {}) {
    // Pass only the required variables, because the developer's environment could contain settings.
    const { PATH = "", HOME = "", XDG_STATE_HOME = "" } = process.env;
    const [file = "", ...leadingArgs] = options.command ?? [process.execPath, CLI];
    this.child = spawn(file, [...leadingArgs, ...args], {
      stdio: "pipe",
      env: { PATH, HOME, XDG_STATE_HOME, TMPDIR: tmpdir(), ...options.environment },
      detached: options.isGroupLeader === true,
      ...(options.cwd === undefined ? {} : { cwd: options.cwd }),
    });
    this.child.stdin?.on("error", () => {});
    this.child.on("error", (error) => (this.#stderr += String(error)));
    this.child.stdout?.on("data", (bytes: Buffer) => {
      this.#stdout += String(bytes);
      this.#notify();
    });
    this.child.stderr?.on("data", (bytes: Buffer) => {
      this.#stderr += String(bytes);
      this.#notify();
    });
    this.exited = new Promise((resolve) => {
      this.child.once("close", (code, signal) => {
        this.#hasExited = true;
        this.#notify();
        resolve(code ?? signal ?? -1);
      });
    });
    context.after(async () => {
      if (options.isGroupLeader === true) this.signalGroup("SIGKILL");
      else this.child.kill("SIGKILL");
      await this.exited;
    });
  }

  get stdout(): string {
    return this.#stdout;
  }

  get stderr(): string {
    return this.#stderr;
  }

  /** Signals a group leader and its descendants, unless they have all exited. */
  signalGroup(signal: NodeJS.Signals): void {
    // Windows has no process groups, but ends the children of a Node.js process with it.
    if (process.platform === "win32") return void this.child.kill();
    try {
      if (!this.#hasExited) process.kill(-this.child.pid!, signal);
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== "ESRCH") throw error;
    }
  }

  #notify(): void {
    for (const listener of this.#listeners) listener();
  }

  /**
   * Resolves when the output of the process matches, on either stream. Rejects with that output if
   * the process exits first, or after `timeoutMs`.
   */
  waitForOutput(pattern: RegExp, timeoutMs: number = OUTPUT_TIMEOUT_MS): Promise<RegExpExecArray> {
    return new Promise((resolve, reject) => {
      const fail = (reason: string): void => {
        this.#listeners.delete(check);
        reject(new Error(`${reason} ${String(pattern)}:\n${this.#stdout}\n${this.#stderr}`));
      };
      const timer = setTimeout(fail, timeoutMs, "timed out waiting for").unref();
      const check = (): void => {
        const match = pattern.exec(this.#stdout) ?? pattern.exec(this.#stderr);
        if (match === null && !this.#hasExited) return;
        clearTimeout(timer);
        this.#listeners.delete(check);
        if (match === null) fail("the process exited without printing");
        else resolve(match);
      };
      this.#listeners.add(check);
      check();
    });
  }
}

/** A server with its own data directory, and its listen address. */
export interface ServerProcess {
  readonly program: CliProcess;
  readonly address: string;
  readonly directory: string;
}

/** Starts `d-engine serve` and waits until it is ready. */
export async function startServer(
  context: CleanupScope,
  args: readonly string[] = [],
  directory: string = temporaryDirectory(),
): Promise<ServerProcess> {
  const listen = args.includes("--listen-client-urls") ? [] : ["--listen-client-urls", "http://127.0.0.1:0"];
  const program = new CliProcess(context, ["serve", "--data-dir", path.join(directory, "data"), ...listen, ...args]);
  const [, address = ""] = await program.waitForOutput(/clients(?: +|":")https?:\/\/([^,\s"]+)/);
  await program.waitForOutput(/ready to serve client requests/);
  return { program, address, directory };
}
