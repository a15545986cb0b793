/**
 * The file `synced`, which has the number of the log's last synced write. Without it, a log that was cut short or lost a file
 * after a crash would look complete.
 *
 *   f64 number | u32 CRC of the log's name and that number
 *
 * It is overwritten after each of the log's syncs, and never synced itself. After a kill, it is exact. After a power failure,
 * it is older or invalid, so it remains a lower bound. The name keeps it from being compared with another log.
 */
import { crc32OfShort } from "../../core/checksum.ts";
import { withOpenFile, type FileHandle, type FileSystem } from "../../host/files/file-system.ts";
import { withPatience } from "../../host/files/node-busy-files.ts";
import { encodeText } from "../../host/text.ts";
import { ignoreFileError } from "../storage-errors.ts";

export const LOG_END_NAME = "synced";
const NUMBER_BYTES = 8;
const LOG_END_BYTES = 12;

export interface LogLocation {
  readonly fileSystem: FileSystem;
  readonly directory: string;
}

const seedOf = (logName: string): number => crc32OfShort(encodeText(logName), 0);

/** Returns the recorded number, or 0 if there is none for this log. */
export function loadLogEnd({ fileSystem, directory }: LogLocation, logName: string): number {
  const path = `${directory}/${LOG_END_NAME}`;
  if (!fileSystem.exists(path)) return 0;
  const bytes = new Uint8Array(LOG_END_BYTES);
  withOpenFile(fileSystem, path, "read", (file) => file.read(bytes, 0));
  const view = new DataView(bytes.buffer);
  const isValid = view.getUint32(NUMBER_BYTES, true) === crc32OfShort(bytes.subarray(0, NUMBER_BYTES), seedOf(logName));
  return isValid ? view.getFloat64(0, true) : 0;
}

/** Must precede a new log whose numbers start again. */
export function removeLogEnd({ fileSystem, directory }: LogLocation): void {
  if (!fileSystem.exists(`${directory}/${LOG_END_NAME}`)) return;
  fileSystem.remove(`${directory}/${LOG_END_NAME}`);
  fileSystem.syncDirectory(directory);
}

export class LogEndWriter {
  readonly #fileSystem: FileSystem;
  readonly #path: string;
  readonly #seed: number;
  readonly #bytes = new Uint8Array(LOG_END_BYTES);
  readonly #number = this.#bytes.subarray(0, NUMBER_BYTES);
  readonly #view = new DataView(this.#bytes.buffer);
  #file: FileHandle | undefined;

  constructor({ fileSystem, directory }: LogLocation, logName: string) {
    this.#fileSystem = fileSystem;
    this.#path = `${directory}/${LOG_END_NAME}`;
    this.#seed = seedOf(logName);
  }

  /** A failure leaves a lower bound, so it must not fail a write that is durable. */
  write(number: number): void {
    this.#view.setFloat64(0, number, true);
    this.#view.setUint32(NUMBER_BYTES, crc32OfShort(this.#number, this.#seed), true);
    ignoreFileError(this.#store);
  }

  readonly #store = (): void => {
    const fileSystem = this.#fileSystem;
    this.#file ??= withPatience({ waitMs: 0 }, () =>
      fileSystem.open(this.#path, fileSystem.exists(this.#path) ? "write" : "create"),
    );
    this.#file.write(this.#bytes, 0);
  };

  close(): void {
    ignoreFileError(() => this.#file?.close());
    this.#file = undefined;
  }
}
