/**
 * Retries after sharing violations. On Windows, and on its network shares, a file cannot be opened, renamed or deleted while
 * a virus scanner, an indexer or a backup program holds it. The failed call has changed nothing, so it is safe to repeat.
 * Writes and syncs are never repeated.
 *
 * The calls are synchronous, so how to wait is a property of the current call stack.
 */
import { FileError } from "./file-system.ts";
import { BUSY_FILE_RETRY_MS, BUSY_FILE_WAIT_MS } from "../limits.ts";
import { monotonicMs } from "../time/node-timers.ts";

interface Patience {
  /** How long one operation is retried. */
  readonly waitMs: number;
  /** Does other work for about this long between two attempts. By default, the thread sleeps. */
  readonly meanwhile?: ((ms: number) => void) | undefined;
}

const REPEATABLE_CALLS: ReadonlySet<string | undefined> = new Set([
  "open",
  "rename",
  "link",
  "unlink",
  "rm",
  "rmdir",
  "lstat",
  "scandir",
]);

let patience: Patience = { waitMs: BUSY_FILE_WAIT_MS };

/**
 * Returns whether an error is a sharing violation. Windows reports a rename target that is in use, and a pending deletion, as a
 * missing permission, so those errors count too unless `isStrict` is set.
 */
export function isBusy(error: unknown, isStrict = false): boolean {
  if (FileError.is(error)) return error.operation !== "syncDirectory" && isBusy(error.cause, isStrict);
  const { code, syscall } = (error ?? {}) as { readonly code?: string; readonly syscall?: string };
  if (!REPEATABLE_CALLS.has(syscall)) return false;
  return code === "EBUSY" || (!isStrict && process.platform === "win32" && ["EPERM", "EACCES", "ENOTEMPTY"].includes(code!));
}

/** Repeats an operation while its file is busy. Throws the last error once the wait is over. */
export function retryWhileBusy<T>(operation: () => T, isStrict = false): T {
  const { waitMs, meanwhile = sleep } = patience;
  for (let deadline: number | undefined; ;) {
    try {
      return withPatience({ waitMs: 0 }, operation);
    } catch (error) {
      if (!isBusy(error, isStrict) || waitMs === 0) throw error;
      deadline ??= monotonicMs() + waitMs;
      if (monotonicMs() >= deadline) throw error;
    }
    withPatience({ meanwhile: undefined }, () => meanwhile(BUSY_FILE_RETRY_MS));
  }
}

/** Runs work that can be postponed, without waiting. Returns undefined if it stopped at a busy file. */
export function unlessBusy<T>(work: () => T): T | undefined {
  try {
    return withPatience({ waitMs: 0 }, work);
  } catch (error) {
    if (!isBusy(error)) throw error;
    return undefined;
  }
}

/** Changes how the synchronous part of `work` waits for busy files. */
export function withPatience<T>(changes: Partial<Patience>, work: () => T): T {
  const outer = patience;
  patience = { ...outer, ...changes };
  try {
    return work();
  } finally {
    patience = outer;
  }
}

/** Blocks the thread. No other thread can reach the word. */
export function sleep(ms: number): void {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
}
