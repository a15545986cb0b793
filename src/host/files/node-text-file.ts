/** Reads the small text files that people write or save, such as a configuration or a key. */
import { statSync } from "node:fs";
import { decodeTypedText } from "../text.ts";
import { readFileSync } from "./node-files.ts";

/** A larger file is assumed to have been named by mistake. */
const TEXT_FILE_BYTES_MAX = 1 << 20;

/** Throws an error whose message omits the path, which may be a secret that was given in place of its file. */
export function readTextFile(file: string): string {
  let bytes: Uint8Array | undefined;
  try {
    if (statSync(file).size <= TEXT_FILE_BYTES_MAX) bytes = readFileSync(file);
  } catch (error) {
    // oxlint-disable-next-line preserve-caught-error -- its message has the path
    throw new Error((error as NodeJS.ErrnoException).code);
  }
  if (bytes === undefined) throw new Error(`it exceeds ${TEXT_FILE_BYTES_MAX >> 20} MiB`);
  return decodeTypedText(bytes);
}
