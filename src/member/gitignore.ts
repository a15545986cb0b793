/** Keeps a new data directory out of Git. By default, it is created inside the application's project. */
// oxlint-disable-next-line no-restricted-imports -- runs once, around the start of the disk thread
import { existsSync, readdirSync } from "node:fs";
import { join } from "node:path";
import { bestEffort } from "../host/best-effort.ts";
import { IDENTITY_FILE } from "../storage/identity-file.ts";
import { writeForOwner } from "../host/files/node-file-owner.ts";

export const GITIGNORE_FILE = ".gitignore";
/** What a directory may contain before its first member: locks, sockets, the CLI's certificates, and a file system's own. */
const NOT_CONTENT = /^(?:lock(?:$|[-.])|(?:processes|fixtures|lost\+found)$)/;

/**
 * Adds the file if `create` creates the first member in an empty directory. Among other files, it would hide the user's own.
 * It follows the identity, so that a failed start leaves the directory empty.
 */
export async function withGitignore<T>(directory: string | undefined, create: () => Promise<T>): Promise<T> {
  const isEmpty =
    directory !== undefined && (bestEffort(() => readdirSync(directory)) ?? []).every((name) => NOT_CONTENT.test(name));
  try {
    return await create();
  } finally {
    if (isEmpty && existsSync(join(directory, IDENTITY_FILE.name)))
      bestEffort(() => writeForOwner(join(directory, GITIGNORE_FILE), "*\n"));
  }
}
