/**
 * Appends lines to a file or stdout without ever blocking the caller. Lines that cannot be written
 * yet are buffered and retried. The caller must bound their number.
 *
 * At most one write is in flight, in libuv's pool, so a hung disk ties up one pool thread and no
 * serving thread. An unread pipe ties up none.
 *
 * A regular file is reopened for each write, so it can be rotated, truncated or deleted at any time
 * without a signal.
 */
import { close, closeSync, constants, fstat, open, statSync, write, writeSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { openSync } from "./node-files.ts";
import { systemErrorCode } from "../best-effort.ts";
import { openForOwner } from "./node-file-owner.ts";
import { LINE_OUTPUT_PIPE_RETRY_MS, LINE_OUTPUT_ERROR_RETRY_MS } from "../limits.ts";

/** The destination that denotes stdout. */
export const STANDARD_OUTPUT = "stdout";

const FLAGS = constants.O_WRONLY | constants.O_APPEND | constants.O_CREAT | (constants.O_NONBLOCK ?? 0);
/** New files are readable only by their owner. */
const MODE = 0o600;
/** Disk-full errors, which may be transient and do not mean that the path is wrong. */
const TRANSIENT_ERRORS: ReadonlySet<string | undefined> = new Set(["ENOSPC", "EDQUOT"]);
const NEWLINE = 10;

export interface LineOutputListener {
  /** This many of the added bytes have been written. */
  onWritten(bytes: number): void;
  /** A write failed and will be retried. */
  onFailure(error: unknown): void;
}

export class LineOutput {
  readonly #destination: string;
  readonly #listener: LineOutputListener;
  /** The lines being written, and those added since. */
  #writing: Buffer = Buffer.alloc(0);
  #queued: string[] = [];
  /** Bytes of the first line of `#writing` already written. */
  #partialBytes = 0;
  /** The output may end in a partial line, to which the next line must not be appended. */
  #isTorn = false;
  #file: { readonly descriptor: number; readonly isRegular: boolean } | undefined;
  #writeLoop: Promise<void> | undefined;
  /** Whether libuv's pool has the rest of `#writing`. It finishes that write even during an exit. */
  #isSubmitted = false;
  #restAtExit: Buffer | undefined;
  #isClosed = false;

  constructor(destination: string, listener: LineOutputListener) {
    this.#destination = destination;
    this.#listener = listener;
    // Accessing process.stdout creates the stream, which makes Node.js put a pipe in non-blocking mode.
    if (destination === STANDARD_OUTPUT) void process.stdout;
  }

  /** Queues complete, newline-terminated lines. */
  add(lines: string): void {
    if (this.#isClosed) return;
    this.#queued.push(lines);
    this.#writeLoop ??= this.#run();
  }

  /** Waits up to `timeoutMs` for the lines to be flushed. Resolves to the number left unwritten. */
  async close(timeoutMs: number): Promise<number> {
    const controller = new AbortController();
    await Promise.race([this.#writeLoop, sleep(timeoutMs, undefined, { signal: controller.signal }).catch(() => {})]);
    controller.abort();
    this.#isClosed = true;
    // An in-flight write still uses the descriptor, and closes it when done.
    if (this.#writeLoop === undefined) this.#closeFile();
    return [this.#writing.toString(), ...this.#queued].join("").split("\n").length - 1;
  }

  /** Whether a write is in libuv's pool, whose end nothing reports during an exit. */
  get isWriting(): boolean {
    return this.#isSubmitted;
  }

  /** Writes the remaining lines from the exit listener. Returns false while a pipe is full. Throws the system error. */
  flushAtExit(): boolean {
    this.#isClosed = true;
    const current = this.#isSubmitted ? [] : [Buffer.from(this.#isTorn ? "\n" : ""), this.#writing.subarray(this.#partialBytes)];
    this.#restAtExit ??= Buffer.concat([...current, Buffer.from(this.#queued.join(""))]);
    try {
      while (this.#restAtExit.length > 0) {
        this.#file ??= {
          descriptor: this.#destination === STANDARD_OUTPUT ? 1 : openSync(this.#destination, FLAGS, MODE),
          isRegular: false,
        };
        this.#restAtExit = this.#restAtExit.subarray(writeSync(this.#file.descriptor, this.#restAtExit));
      }
      return true;
    } catch (error) {
      if (systemErrorCode(error) === "EAGAIN") return false;
      throw error;
    }
  }

  async #run(): Promise<void> {
    do {
      if (this.#writing.length === 0) this.#writing = Buffer.from(this.#queued.splice(0).join(""));
      // One write at a time keeps the order.
      await this.#write().catch((error: unknown) => this.#backOff(error));
      if (this.#file?.isRegular === true || this.#isClosed) this.#closeFile();
    } while (!this.#isClosed && this.#writing.length + this.#queued.length > 0);
    this.#writeLoop = undefined;
  }

  async #write(): Promise<void> {
    const descriptor = this.#destination === STANDARD_OUTPUT ? 1 : await this.#open();
    if (this.#isTorn) await promisify(write)(descriptor, "\n");
    this.#isTorn = false;
    this.#isSubmitted = true;
    const written = promisify(write)(descriptor, this.#writing.subarray(this.#partialBytes));
    const { bytesWritten } = await written.finally(() => (this.#isSubmitted = false));
    const end = this.#partialBytes + bytesWritten;
    const completeBytes = this.#writing.subarray(0, end).lastIndexOf(NEWLINE) + 1;
    this.#writing = this.#writing.subarray(completeBytes);
    this.#partialBytes = end - completeBytes;
    this.#listener.onWritten(completeBytes);
  }

  #backOff(error: unknown): Promise<void> {
    if (systemErrorCode(error) === "EAGAIN") return sleep(LINE_OUTPUT_PIPE_RETRY_MS, undefined, { ref: false });
    // The retry may go to a different file, so rewrite a torn line in full.
    this.#isTorn ||= this.#partialBytes > 0;
    this.#partialBytes = 0;
    this.#closeFile();
    this.#listener.onFailure(error);
    return sleep(LINE_OUTPUT_ERROR_RETRY_MS, undefined, { ref: false });
  }

  async #open(): Promise<number> {
    if (this.#file === undefined) {
      const descriptor = await promisify(open)(this.#destination, FLAGS, MODE);
      this.#file = { descriptor, isRegular: true };
      this.#file = { descriptor, isRegular: (await promisify(fstat)(descriptor)).isFile() };
    }
    return this.#file.descriptor;
  }

  #closeFile(): void {
    if (this.#file !== undefined) close(this.#file.descriptor, () => {});
    this.#file = undefined;
  }
}

/** Creates the file. Throws the system error if the destination is not writable. */
export function checkLineDestination(path: string): void {
  if (path === STANDARD_OUTPUT) return;
  try {
    // Do not open a FIFO here, because its reader would see the close as end of file.
    const stats = statSync(path, { throwIfNoEntry: false });
    if (stats === undefined) closeSync(openForOwner(path, FLAGS));
    else if (!stats.isFIFO()) closeSync(openSync(path, FLAGS, MODE));
  } catch (error) {
    if (!TRANSIENT_ERRORS.has(systemErrorCode(error))) throw error;
  }
}
