/**
 * Runs child processes, usually this CLI: servers that report readiness, and commands with pipes
 * and signals. Each is terminated when its test ends.
 */
import { spawn, type ChildProcess } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import path from "node:path";
import type { Ending } from "../../server/test/wire.ts";
import { CLI } from "../../../test/support/paths.ts";

const OUTPUT_TIMEOUT_MS = 100_000;

/** Creates a directory that is removed when the test ends. */
export function temporaryDirectory(context: Ending): string {
  const directory = mkdtempSync(path.join(tmpdir(), "d-engine-cli-"));
  context.after(() => rmSync(directory, { recursive: true, force: true }));
  return directory;
}

export interface ProgramOptions {
  /** A program to run instead of this CLI. */
  readonly command?: readonly string[];
  readonly environment?: Readonly<Record<string, string>>;
  readonly cwd?: string;
  /** Whether to start it in its own process group, as a terminal does. */
  readonly isGroupLeader?: boolean;
}

/** A running CLI process. */
export class Program {
  readonly child: ChildProcess;
  /** Resolves with the exit status, or with the signal that terminated the process. */
  readonly ended: Promise<number | string>;
  #stdout = "";
  #stderr = "";
  #isOver = false;
  readonly #listeners = new Set<() => void>();

  constructor(context: Ending, args: readonly string[], options: ProgramOptions = {}) {
    // Pass only the required variables, because the developer's environment could contain settings.
    const { PATH = "", HOME = "" } = process.env;
    const [file = "", ...first] = options.command ?? [process.execPath, CLI];
    this.child = spawn(file, [...first, ...args], {
      stdio: "pipe",
      env: { PATH, HOME, TMPDIR: tmpdir(), ...options.environment },
      detached: options.isGroupLeader === true,
      ...(options.cwd === undefined ? {} : { cwd: options.cwd }),
    });
    this.child.stdin?.on("error", () => {});
    this.child.on("error", (error) => (this.#stderr += String(error)));
    this.child.stdout?.on("data", (bytes: Buffer) => {
      this.#stdout += String(bytes);
      this.#tell();
    });
    this.child.stderr?.on("data", (bytes: Buffer) => {
      this.#stderr += String(bytes);
      this.#tell();
    });
    this.ended = new Promise((resolve) => {
      this.child.once("close", (code, signal) => {
        this.#isOver = true;
        this.#tell();
        resolve(code ?? signal ?? -1);
      });
    });
    context.after(async () => {
      if (options.isGroupLeader === true) this.signalGroup("SIGKILL");
      else this.child.kill("SIGKILL");
      await this.ended;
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
    try {
      if (!this.#isOver) process.kill(-this.child.pid!, signal);
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== "ESRCH") throw error;
    }
  }

  #tell(): void {
    for (const listener of this.#listeners) listener();
  }

  /**
   * Resolves when the output of the process matches, on either stream. Rejects with that output if
   * the process exits first, or after `timeoutMs`.
   */
  said(pattern: RegExp, timeoutMs: number = OUTPUT_TIMEOUT_MS): Promise<RegExpExecArray> {
    return new Promise((resolve, reject) => {
      const fail = (reason: string): void => {
        this.#listeners.delete(look);
        reject(new Error(`${reason} ${String(pattern)}:\n${this.#stdout}\n${this.#stderr}`));
      };
      const timer = setTimeout(fail, timeoutMs, "timed out waiting for").unref();
      const look = (): void => {
        const found = pattern.exec(this.#stdout) ?? pattern.exec(this.#stderr);
        if (found === null && !this.#isOver) return;
        clearTimeout(timer);
        this.#listeners.delete(look);
        if (found === null) fail("the process exited without printing");
        else resolve(found);
      };
      this.#listeners.add(look);
      look();
    });
  }
}

/** A server with its own data directory, and its listen address. */
export interface Served {
  readonly program: Program;
  readonly address: string;
  readonly directory: string;
}

/** Starts `d-engine serve` and waits until it is ready. */
export async function startServer(
  context: Ending,
  args: readonly string[] = [],
  directory: string = temporaryDirectory(context),
): Promise<Served> {
  const listen = args.includes("--listen-client-urls") ? [] : ["--listen-client-urls", "http://127.0.0.1:0"];
  const program = new Program(context, ["serve", "--data-dir", path.join(directory, "data"), ...listen, ...args]);
  const [, address = ""] = await program.said(/clients(?: +|":")https?:\/\/([^,\s"]+)/);
  await program.said(/ready to serve client requests/);
  return { program, address, directory };
}
