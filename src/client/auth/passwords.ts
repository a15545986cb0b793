/**
 * Hashes and verifies passwords with bcrypt, as etcd does. A hash takes about 60 ms of CPU time at
 * the default cost, so it runs on dedicated threads (password-worker.ts) that start on demand and
 * exit when idle.
 */
import { availableParallelism } from "node:os";
import { Worker } from "node:worker_threads";
import { EngineError, fromWire, invalidArgument, messageOf } from "../../errors.ts";
import { checkThreadFile, passwordThreadFile } from "../../thread-files.ts";
import { VERSION } from "../../version.ts";
import { checkNumber } from "../checks.ts";
import { FairTurns, type Asker } from "./fair-turns.ts";
import type { PasswordAnswer, PasswordOrder } from "./password-worker.ts";
import { isPasswordHash } from "../../core/kv/accounts/account-change.ts";

/** The valid range of bcrypt costs, and etcd's default. Each step doubles the time. */
export const BCRYPT_COSTS = { min: 4, max: 31, usual: 10 } as const;
/** bcrypt ignores any bytes beyond this length. */
const PASSWORD_BYTES_MAX = 72;
const THREADS_MAX = 8;
const WAITING_MAX = 4_096;
const IDLE_MS = 10_000;
/** A thread that takes longer for one hash is terminated. The maximum cost would occupy it for days. */
const HASH_MS_MAX = 60_000;
const APPLICATION: Asker = { source: "" };

/** Returns why the string is not a valid password, or undefined if it is valid. */
export function passwordProblem(password: string): string | undefined {
  if (typeof password !== "string" || password === "") return "must be a non-empty string";
  if (Buffer.byteLength(password) > PASSWORD_BYTES_MAX) return `must be at most ${PASSWORD_BYTES_MAX} bytes`;
  // bcrypt implementations disagree on how to treat NUL bytes.
  return password.includes("\0") ? "must not contain a NUL byte" : undefined;
}

export interface PasswordThreadsOptions {
  /** Number of pools sharing the machine's cores. Defaults to 1. */
  readonly pools?: number | undefined;
  /** Worker entry point. Defaults to this package's password-worker.mjs. */
  readonly entry?: URL | undefined;
}

/** A thread pool that keeps the process alive only while it has work. */
export class PasswordThreads {
  readonly #entry: URL | undefined;
  readonly #turns: FairTurns;
  readonly #threads = new Set<PasswordThread>();
  #isClosed = false;

  constructor({ pools = 1, entry }: PasswordThreadsOptions = {}) {
    const runningMax = Math.ceil(Math.min(THREADS_MAX, availableParallelism()) / pools);
    this.#entry = entry;
    this.#turns = new FairTurns({ limit: "waitingPasswords", runningMax, waitingMax: WAITING_MAX });
  }

  /**
   * Resolves with a freshly salted hash. Rejects with INVALID_ARGUMENT if the password is empty,
   * contains a NUL byte or exceeds 72 bytes, or if a bundle lacks the worker file; with OVERLOADED
   * if 4,096 passwords are queued; and with INTERNAL if the thread fails.
   */
  async hash(password: string, cost: number = BCRYPT_COSTS.usual, asker: Asker = APPLICATION): Promise<string> {
    const problem = passwordProblem(password);
    if (problem !== undefined) throw invalidArgument("password", problem);
    checkNumber(cost, "cost", BCRYPT_COSTS);
    return (await this.#run({ kind: "hash", password, cost }, asker)) as string;
  }

  /**
   * Resolves with whether the password matches the hash. An invalid password or hash yields false
   * immediately. Otherwise rejects like `hash`.
   */
  async check(password: string, hash: string, asker: Asker = APPLICATION): Promise<boolean> {
    if (passwordProblem(password) !== undefined || !isPasswordHash(hash)) return false;
    return (await this.#run({ kind: "check", password, hash }, asker)) === true;
  }

  /** Terminates the threads. Unfinished work rejects with CLOSED. */
  close(): void {
    this.#isClosed = true;
    for (const thread of this.#threads) thread.end(closedPool());
  }

  #run(order: PasswordOrder, asker: Asker): Promise<string | boolean> {
    return this.#turns.run(asker, () => {
      if (this.#isClosed) throw closedPool();
      return ([...this.#threads].find(({ isIdle }) => isIdle) ?? this.#start()).run(order);
    });
  }

  #start(): PasswordThread {
    const file = this.#entry ?? passwordThreadFile();
    checkThreadFile(file, "password");
    const thread: PasswordThread = new PasswordThread(file, () => this.#threads.delete(thread));
    this.#threads.add(thread);
    return thread;
  }
}

/** A worker that handles one request at a time. */
class PasswordThread {
  readonly #worker: Worker;
  readonly #onEnd: () => void;
  #work: { resolve(result: string | boolean): void; reject(error: EngineError): void } | undefined;
  /** Terminates the thread. While there is work, this timer also keeps the process alive. */
  #timer: NodeJS.Timeout | undefined;

  constructor(file: URL, onEnd: () => void) {
    this.#onEnd = onEnd;
    try {
      this.#worker = new Worker(file, { workerData: VERSION, execArgv: [], env: {}, name: "d-engine passwords" });
    } catch (error) {
      throw failedThread(messageOf(error));
    }
    this.#worker.on("message", (answer: PasswordAnswer) => this.#onAnswer(answer));
    this.#worker.on("error", (error) => this.end(failedThread(messageOf(error))));
    this.#worker.on("exit", () => this.end(failedThread("thread exited")));
    this.#worker.unref();
  }

  get isIdle(): boolean {
    return this.#work === undefined;
  }

  run(order: PasswordOrder): Promise<string | boolean> {
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => this.end(failedThread(`hashing timed out after ${HASH_MS_MAX} ms`)), HASH_MS_MAX);
    return new Promise((resolve, reject) => {
      this.#work = { resolve, reject };
      this.#worker.postMessage(order, []);
    });
  }

  /** Terminates the thread and rejects its work with `reason`. Idempotent. */
  end(reason: EngineError): void {
    clearTimeout(this.#timer);
    this.#onEnd();
    this.#work?.reject(reason);
    this.#work = undefined;
    this.#worker.terminate().catch(() => {}); // Nothing is waiting on the thread anymore.
  }

  #onAnswer(answer: PasswordAnswer): void {
    if (this.#work === undefined) return;
    if ("error" in answer) return this.end(fromWire(answer.error));
    this.#work.resolve(answer.result);
    this.#work = undefined;
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => this.end(closedPool()), IDLE_MS).unref();
  }
}

function failedThread(reason: string): EngineError {
  const invariant = "password thread responds to every request";
  return new EngineError("INTERNAL", `password hashing thread failed: ${reason}`, { invariant });
}

function closedPool(): EngineError {
  return new EngineError("CLOSED", "password hashing pool is closed", {});
}

let applicationThreads: PasswordThreads | undefined;

/** Hashes a password on a pool shared by all of the application's clients. See `PasswordThreads.hash`. */
export function hashPassword(password: string, cost?: number): Promise<string> {
  return (applicationThreads ??= new PasswordThreads()).hash(password, cost);
}

/** Verifies a password on the same pool. See `PasswordThreads.check`. */
export function checkPassword(password: string, hash: string): Promise<boolean> {
  return (applicationThreads ??= new PasswordThreads()).check(password, hash);
}
