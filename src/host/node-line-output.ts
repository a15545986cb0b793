/**
 * Appends lines to a file or to standard output, and never makes its caller wait. Lines that cannot
 * be written yet are kept and tried again. The caller bounds how many there are.
 *
 * One write is under way at a time, in libuv's pool. So a disk that hangs holds one thread of that
 * pool, and no thread that serves. A pipe that nobody reads holds none.
 *
 * A regular file is opened anew for each write. So it can be moved, emptied or deleted at any time,
 * and needs no signal.
 */
import { close, closeSync, constants, fstat, open, openSync, statSync, write } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";

/** The place that means standard output. */
export const STANDARD_OUTPUT = "stdout";

const FLAGS = constants.O_WRONLY | constants.O_APPEND | constants.O_CREAT | (constants.O_NONBLOCK ?? 0);
/** Only the owner may read a new file. */
const MODE = 0o600;
/** The pause before the next try, for a full pipe and after an error. */
const FULL_PIPE_MS = 10;
const FAILED_MS = 500;
/** The errors of a full disk. The path is right, and they may go away. */
const PASSING: ReadonlySet<string | undefined> = new Set(["ENOSPC", "EDQUOT"]);
const NEWLINE = 10;

/** An output reports to its owner through this listener. */
export interface LineOutputListener {
  /** This many of the bytes that were added are written now. */
  onWritten(bytes: number): void;
  /** A write has failed. It is tried again. */
  onFailure(error: unknown): void;
}

/** One file, pipe or standard output. */
export class LineOutput {
  readonly #place: string;
  readonly #listener: LineOutputListener;
  /** The lines that are being written, and those that were added since. */
  #writing: Buffer = Buffer.alloc(0);
  #added: string[] = [];
  /** How many bytes of the first line of `#writing` are written. */
  #begun = 0;
  /** The output may end within a line. The next line must not be joined to it. */
  #isTorn = false;
  #file: { readonly descriptor: number; readonly isRegular: boolean } | undefined;
  #running: Promise<void> | undefined;
  #isClosed = false;

  constructor(place: string, listener: LineOutputListener) {
    this.#place = place;
    this.#listener = listener;
    // Node.js makes a pipe non-blocking when it creates this stream.
    if (place === STANDARD_OUTPUT) void process.stdout;
  }

  /** Adds whole lines, each with its newline. */
  add(lines: string): void {
    if (this.#isClosed) return;
    this.#added.push(lines);
    this.#running ??= this.#run();
  }

  /** Waits up to `timeoutMs` for the lines to be written. Resolves with the number of the others. */
  async close(timeoutMs: number): Promise<number> {
    const over = new AbortController();
    await Promise.race([this.#running, sleep(timeoutMs, undefined, { signal: over.signal }).catch(() => {})]);
    over.abort();
    this.#isClosed = true;
    // A write that is under way still uses the descriptor, and closes it at its end.
    if (this.#running === undefined) this.#closeFile();
    return [this.#writing.toString(), ...this.#added].join("").split("\n").length - 1;
  }

  async #run(): Promise<void> {
    do {
      if (this.#writing.length === 0) this.#writing = Buffer.from(this.#added.splice(0).join(""));
      // oxlint-disable-next-line no-await-in-loop -- one write at a time keeps the order
      await this.#write().catch((error: unknown) => this.#pauseAfter(error));
      if (this.#file?.isRegular === true || this.#isClosed) this.#closeFile();
    } while (!this.#isClosed && this.#writing.length + this.#added.length > 0);
    this.#running = undefined;
  }

  async #write(): Promise<void> {
    const descriptor = this.#place === STANDARD_OUTPUT ? 1 : await this.#open();
    if (this.#isTorn) await promisify(write)(descriptor, "\n");
    this.#isTorn = false;
    const { bytesWritten } = await promisify(write)(descriptor, this.#writing.subarray(this.#begun));
    const end = this.#begun + bytesWritten;
    const whole = this.#writing.subarray(0, end).lastIndexOf(NEWLINE) + 1;
    this.#writing = this.#writing.subarray(whole);
    this.#begun = end - whole;
    this.#listener.onWritten(whole);
  }

  #pauseAfter(error: unknown): Promise<void> {
    if (codeOf(error) === "EAGAIN") return sleep(FULL_PIPE_MS, undefined, { ref: false });
    // The next try may reach another file. So a line that was cut off is written again as a whole.
    this.#isTorn ||= this.#begun > 0;
    this.#begun = 0;
    this.#closeFile();
    this.#listener.onFailure(error);
    return sleep(FAILED_MS, undefined, { ref: false });
  }

  async #open(): Promise<number> {
    if (this.#file === undefined) {
      const descriptor = await promisify(open)(this.#place, FLAGS, MODE);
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

/** Makes the file. Throws the system's error for a place that cannot be written. */
export function checkLinePlace(path: string): void {
  if (path === STANDARD_OUTPUT) return;
  try {
    // The reader of a pipe would take the closing for the end.
    if (statSync(path, { throwIfNoEntry: false })?.isFIFO() !== true) closeSync(openSync(path, FLAGS, MODE));
  } catch (error) {
    if (!PASSING.has(codeOf(error))) throw error;
  }
}

function codeOf(error: unknown): string | undefined {
  return (error as NodeJS.ErrnoException | undefined)?.code;
}
