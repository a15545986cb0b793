/**
 * Imports a directory that `etcdutl snapshot restore` produced, next to etcd's files, which are only read.
 *
 *   1. The member is written to `import.tmp`, which is renamed to `import` once it is complete.
 *   2. Its files move to the data directory, the identity last.
 *
 * After a crash, the next start repeats the first step or finishes the second.
 */
// oxlint-disable-next-line no-restricted-imports -- runs before any node or disk thread exists
import { existsSync, readdirSync } from "node:fs";
import { join } from "node:path";
import { invalidArgument } from "../errors.ts";
import { createNodeFileSystem } from "../host/files/node-file-system.ts";
import { createNodeRandom } from "../host/node-random.ts";
import { lockDataDirectory } from "../storage/data-directory-lock.ts";
import { IDENTITY_FILE } from "../storage/identity-file.ts";
import { BACKEND_FILE } from "../storage/backends/backend-file.ts";
import { parseSegmentNumber } from "../storage/log/segment.ts";
import type { RestoreOptions, RestoreResult } from "./restore-options.ts";
import { restoreEngine } from "./restore.ts";
import { renameSync, rmSync } from "../host/files/node-files.ts";
import { GITIGNORE_FILE } from "../member/gitignore.ts";

export { readRestoredMembers } from "../snapshot-file/restored-directory.ts";

/** Keeps the revision, because etcdutl has applied the operator's bump. Returns undefined if an earlier call did the work. */
export async function importEtcdDirectory(
  directory: string,
  member: Pick<RestoreOptions, "name" | "bootstrap" | "signal">,
): Promise<RestoreResult | undefined> {
  const lock = await lockDataDirectory(directory, createNodeRandom());
  try {
    if (existsSync(join(directory, IDENTITY_FILE.name))) return undefined;
    const fileSystem = createNodeFileSystem();
    const staged = join(directory, "import");
    let result: RestoreResult | undefined;
    if (!existsSync(staged)) {
      if (readdirSync(directory).some((name) => parseSegmentNumber(name) !== undefined || name === BACKEND_FILE.name))
        throw invalidArgument(
          "dataDir",
          `${directory} was imported before and has lost its identity file; keep it, and restore a backup elsewhere`,
        );
      const dataDir = `${staged}.tmp`;
      rmSync(dataDir, { recursive: true, force: true });
      const from = join(directory, "member", "snap", "db");
      result = await restoreEngine({ ...member, from, dataDir, bumpRevision: 0, skipHashCheck: true });
      renameSync(dataDir, staged);
      fileSystem.syncDirectory(directory);
    }
    const files = readdirSync(staged).filter((name) => name !== IDENTITY_FILE.name && name !== GITIGNORE_FILE);
    for (const names of [files, [IDENTITY_FILE.name]]) {
      for (const name of names) renameSync(join(staged, name), join(directory, name));
      fileSystem.syncDirectory(directory);
    }
    rmSync(staged, { recursive: true });
    return result;
  } finally {
    lock.release();
  }
}
