/**
 * Lists the nodes to which engines have attached, in a file next to the data. A copy of the directory
 * from before a node started lacks that node, whatever has been written to the copy since.
 */
import { join } from "node:path";
import { readFileSync, renameSync } from "../host/files/node-files.ts";
import { ignoreSystemError } from "../host/best-effort.ts";
import { createNodeRandom } from "../host/node-random.ts";
import { randomId } from "../host/random.ts";
import { FILE_FLAGS, writeForOwner } from "../host/files/node-file-owner.ts";

/** Nodes in the lineage file, after which its older half is dropped. An engine that sleeps through that many takeovers fails. */
export const LINEAGE_NODES_MAX = 2_000;

const fileOf = (dataDir: string): string => join(dataDir, "lineage");

/** Returns node IDs, oldest first. Throws the OS error if the file exists but cannot be read. */
export function readLineage(dataDir: string): readonly string[] {
  return ignoreSystemError("ENOENT", () => readFileSync(fileOf(dataDir), "latin1"))?.match(/^[\da-f]{16}$/gm) ?? [];
}

/** Returns whether the node is now listed. It needs no sync, because no engine outlives its machine. */
export function extendLineage(dataDir: string, nodeId: string): boolean {
  const file = fileOf(dataDir);
  try {
    const nodes = readLineage(dataDir);
    if (nodes.includes(nodeId)) return true;
    if (nodes.length < LINEAGE_NODES_MAX) writeForOwner(file, `\n${nodeId}`, FILE_FLAGS.append);
    else {
      const temporary = `${file}.${randomId(createNodeRandom())}`;
      writeForOwner(temporary, [...nodes.slice(-LINEAGE_NODES_MAX / 2), nodeId].join("\n"));
      renameSync(temporary, file);
    }
    return readLineage(dataDir).includes(nodeId);
  } catch {
    // An engine must be able to attach on a full disk. The other checks of its data remain.
    return false;
  }
}
