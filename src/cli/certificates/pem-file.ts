/** Writes certificate and key files. */
import { randomUUID } from "node:crypto";
import path from "node:path";
import { FileError } from "../../host/files/file-system.ts";
import { createNodeFileSystem } from "../../host/files/node-file-system.ts";
import { EXIT, ExitError, errnoOf } from "../exit.ts";
import { renameSync, rmSync, writeFileSync } from "../../host/files/node-files.ts";

/** Writes the file atomically. If it contains a key, it is readable only by its owner. */
export function writePem(file: string, text: string): void {
  const tempFile = `${file}.${randomUUID()}`;
  try {
    createNodeFileSystem({ sync: true }).makeDirectory(path.dirname(file));
    writeFileSync(tempFile, text, { mode: text.includes("PRIVATE KEY") ? 0o600 : 0o644, flag: "wx", flush: true });
    renameSync(tempFile, file);
  } catch (cause) {
    rmSync(tempFile, { force: true });
    const reason = FileError.is(cause) ? cause.errno : errnoOf(cause);
    throw new ExitError(EXIT.rejected, `failed to write ${file}: ${reason}`, { cause });
  }
}
