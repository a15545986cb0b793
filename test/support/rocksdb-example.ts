/** Installs examples/rocksdb in a directory, with this checkout as its d-engine and the peer `rocksdb` as its binding. */
import { cpSync, existsSync, mkdirSync, symlinkSync } from "node:fs";
import path from "node:path";
import { ROOT, repoPath } from "./paths.ts";

const libraries = process.env["ROCKSDB_LIBRARIES"] ?? repoPath(".peers/rocksdb");
const scope = path.join(libraries, "node_modules/@harperfast");

export const WITHOUT_ROCKSDB: string | false = !existsSync(scope) && "requires the peer rocksdb (scripts/install-peers.sh)";

/** Returns the path of the backend's module. */
export function installRocksDbExample(directory: string): string {
  cpSync(repoPath("examples/rocksdb"), directory, { recursive: true, filter: (file) => !/(?:node_modules|data)$/.test(file) });
  mkdirSync(path.join(directory, "node_modules"));
  symlinkSync(scope, path.join(directory, "node_modules/@harperfast"), "junction");
  symlinkSync(ROOT, path.join(directory, "node_modules/d-engine"), "junction");
  return path.join(directory, "rocksdb-store.js");
}
