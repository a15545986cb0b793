/**
 * Reserves file descriptors for the node. Connections and log files each take one, and a member
 * that cannot open its next log file stops acknowledging writes, so clients must never get the
 * process's last descriptors.
 *
 * The kernel assigns each new connection the lowest free descriptor. A number near the limit
 * therefore means that all lower ones are in use, and nothing needs to be counted.
 */
import { closeSync, openSync } from "node:fs";
import type { Socket } from "node:net";
import { maxOpenFiles } from "../host/files/node-open-files.ts";
import { getSocketDescriptor } from "./node-internals.ts";
import { DESCRIPTOR_WARNING_INTERVAL_MS } from "./limits.ts";

/**
 * Minimum number of file descriptors reserved for the node, which gets an eighth of the open-file
 * limit. A node has about twenty open files, plus a few connections per peer.
 */
export const RESERVED_DESCRIPTORS_MIN = 32;
/** Maximum number of file descriptors reserved for the node, so that a high open-file limit goes to clients. */
const RESERVED_DESCRIPTORS_MAX = 256;

/** Stands in for the descriptor of a socket that does not reveal it, at the cost of two system calls. */
function lowestFreeDescriptor(): number {
  try {
    const descriptor = openSync("/dev/null", "r");
    closeSync(descriptor);
    return descriptor;
  } catch (error) {
    return (error as NodeJS.ErrnoException).code === "EMFILE" ? Number.POSITIVE_INFINITY : 0;
  }
}

/**
 * Returns a check that closes a connection that would take a reserved descriptor. It must be called on each accepted
 * connection before anything else. `onRefused` is called for the first refused connection, and then at most once a minute.
 */
export function reserveDescriptors(
  onRefused: () => void,
  maxFiles: number = maxOpenFiles() ?? Infinity,
): (socket: Socket) => void {
  const firstReserved =
    maxFiles - Math.min(RESERVED_DESCRIPTORS_MAX, Math.max(RESERVED_DESCRIPTORS_MIN, Math.floor(maxFiles / 8)));
  let reportedAt = Number.NEGATIVE_INFINITY;
  return (socket) => {
    if (!Number.isFinite(firstReserved)) return;
    if ((getSocketDescriptor(socket) ?? lowestFreeDescriptor()) < firstReserved) return;
    socket.destroy();
    const now = performance.now();
    if (now - reportedAt < DESCRIPTOR_WARNING_INTERVAL_MS) return;
    reportedAt = now;
    onRefused();
  };
}
