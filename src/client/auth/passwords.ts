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
import { checkNumber } from "../validation.ts";
import { FairQueue, type Requester } from "./fair-queue.ts";
import type { PasswordResponse, PasswordRequest } from "./password-worker.ts";
import { isPasswordHash } from "../../core/kv/auth/auth-change.ts";
import { BCRYPT_COSTS } from "../limits.ts";
import { assert } from "../../core/assert.ts";

/**
 * Maximum number of password hashing threads, further limited by the number of cores.
 * A hash takes about 60 ms at the default cost.
 */
const PASSWORD_THREADS_MAX = 8;
/**
 * Maximum number of passwords waiting to be hashed or verified. Beyond it, the newest request of
 * the busiest source is rejected with OVERLOADED.
 */
const PASSWORD_QUEUE_MAX = 4_096;
/** A password thread exits after this much idle time. It is started again on demand. */
const PASSWORD_THREAD_IDLE_MS = 10_000;
/**
 * A thread that takes longer for one hash is terminated, because the maximum bcrypt cost would
 * occupy it for days.
 */
const PASSWORD_HASH_TIMEOUT_MS = 60_000;
/** bcrypt ignores any bytes beyond this length. */
const PASSWORD_BYTES_MAX = 72;
const APPLICATION: Requester = { source: "" };

/** Returns why the string is not a valid password, or undefined if it is valid. The reason must not reveal the password. */
export function validatePassword(password: string): string | undefined {
  if (typeof password !== "string" || password === "") return "must be a non-empty string";
  if (Buffer.byteLength(password) > PASSWORD_BYTES_MAX) return `must be at most ${PASSWORD_BYTES_MAX} bytes`;
  // bcrypt implementations disagree on how to treat NUL bytes.
  return password.includes("\0") ? "must not contain a NUL byte" : undefined;
}

export interface PasswordPoolOptions {
  /** Number of pools sharing the machine's cores. Defaults to 1. */
  readonly pools?: number | undefined;
  /** Worker entry point. Defaults to this package's password-worker.mjs. */
  readonly entry?: URL | undefined;
}

/** A thread pool that keeps the process alive only while it has work. */
export class PasswordPool {
  readonly #entry: URL | undefined;
  readonly #queue: FairQueue;
  readonly #threads = new Set<PasswordThread>();
  #isClosed = false;

  constructor({ pools = 1, entry }: PasswordPoolOptions = {}) {
    const maxRunning = Math.ceil(Math.min(PASSWORD_THREADS_MAX, availableParallelism()) / pools);
    this.#entry = entry;
    this.#queue = new FairQueue({ limit: "waitingPasswords", maxRunning, maxWaiting: PASSWORD_QUEUE_MAX });
  }

  /**
   * Resolves with a freshly salted hash. Rejects with INVALID_ARGUMENT if the password is empty,
   * contains a NUL byte or exceeds 72 bytes, or if a bundle lacks the worker file; with OVERLOADED
   * if 4,096 passwords are queued; and with INTERNAL if the thread fails.
   */
  async hash(password: string, cost: number = BCRYPT_COSTS.default, requester: Requester = APPLICATION): Promise<string> {
    const problem = validatePassword(password);
    if (problem !== undefined) throw invalidArgument("password", problem);
    checkNumber(cost, "cost", BCRYPT_COSTS);
    return (await this.#run({ kind: "hash", password, cost }, requester)) as string;
  }

  /**
   * Resolves with whether the password matches the hash. An invalid password or hash yields false
   * immediately. Otherwise rejects like `hash`.
   */
  async verify(password: string, hash: string, requester: Requester = APPLICATION): Promise<boolean> {
    if (validatePassword(password) !== undefined || !isPasswordHash(hash)) return false;
    return (await this.#run({ kind: "check", password, hash }, requester)) === true;
  }

  /** Terminates the threads. Unfinished work rejects with CLOSED. */
  close(): void {
    this.#isClosed = true;
    for (const thread of this.#threads) thread.terminate(poolClosedError());
  }

  #run(request: PasswordRequest, requester: Requester): Promise<string | boolean> {
    return this.#queue.run(requester, () => {
      if (this.#isClosed) throw poolClosedError();
      return ([...this.#threads].find(({ isIdle }) => isIdle) ?? this.#startThread()).run(request);
    });
  }

  #startThread(): PasswordThread {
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
  readonly #onExit: () => void;
  #pending: { resolve(result: string | boolean): void; reject(error: EngineError): void } | undefined;
  /** Terminates the thread. While there is work, this timer also keeps the process alive. */
  #timer: NodeJS.Timeout | undefined;

  constructor(file: URL, onExit: () => void) {
    this.#onExit = onExit;
    try {
      this.#worker = new Worker(file, { workerData: VERSION, execArgv: [], env: {}, name: "d-engine passwords" });
    } catch (error) {
      throw threadFailedError(messageOf(error));
    }
    this.#worker.on("message", (response: PasswordResponse) => this.#onResponse(response));
    this.#worker.on("error", (error) => this.terminate(threadFailedError(messageOf(error))));
    this.#worker.on("exit", () => this.terminate(threadFailedError("thread exited")));
    this.#worker.unref();
  }

  get isIdle(): boolean {
    return this.#pending === undefined;
  }

  run(request: PasswordRequest): Promise<string | boolean> {
    assert(this.isIdle, "a password thread handles one request at a time");
    clearTimeout(this.#timer);
    const reason = `hashing timed out after ${PASSWORD_HASH_TIMEOUT_MS} ms`;
    this.#timer = setTimeout(() => this.terminate(threadFailedError(reason)), PASSWORD_HASH_TIMEOUT_MS);
    return new Promise((resolve, reject) => {
      this.#pending = { resolve, reject };
      this.#worker.postMessage(request, []);
    });
  }

  /** Terminates the thread and rejects its work with `reason`. Idempotent. */
  terminate(reason: EngineError): void {
    clearTimeout(this.#timer);
    this.#onExit();
    this.#pending?.reject(reason);
    this.#pending = undefined;
    this.#worker.terminate().catch(() => {}); // Nothing is waiting on the thread anymore.
  }

  #onResponse(response: PasswordResponse): void {
    if (this.#pending === undefined) return;
    if ("error" in response) return this.terminate(fromWire(response.error));
    this.#pending.resolve(response.result);
    this.#pending = undefined;
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => this.terminate(poolClosedError()), PASSWORD_THREAD_IDLE_MS).unref();
  }
}

function threadFailedError(reason: string): EngineError {
  const invariant = "password thread responds to every request";
  return new EngineError("INTERNAL", `password hashing thread failed: ${reason}`, { invariant });
}

function poolClosedError(): EngineError {
  return new EngineError("CLOSED", "password hashing pool is closed", {});
}

let applicationPool: PasswordPool | undefined;

/** Hashes a password on a pool shared by all of the application's clients. See `PasswordPool.hash`. */
export function hashPassword(password: string, cost?: number): Promise<string> {
  return (applicationPool ??= new PasswordPool()).hash(password, cost);
}
