/**
 * Proves the exit of a process in another container, whose PID means nothing here. The process listens on a Unix socket, which
 * the kernel closes only once none of its threads can run.
 *
 * A socket file also refuses connections if its listener is alive, but is bound to another inode or in another kernel: after
 * the directory or its volume was copied, or on a network file system. A listener pins its inode and its mount, so neither
 * number can be reused while it lives. A refusal therefore counts only for the same boot, device and inode.
 */
import { lstatSync, renameSync, statfsSync } from "node:fs";
import { bestEffort } from "../best-effort.ts";
import { connectTcp, createTcpServer } from "../node-builtins.ts";
import { kernelBootId } from "../time/node-clock.ts";
import type { ProcessState } from "../process/node-process-identity.ts";
import { openSocketAddress } from "./node-socket-directory.ts";
import { giveSocketToOwner } from "../files/node-file-owner.ts";

/** ext4, XFS, Btrfs, ZFS, F2FS, tmpfs and overlayfs (statfs(2)). Others, such as FUSE, may give one number to two inodes. */
const LOCAL_FILE_SYSTEMS: ReadonlySet<number> = new Set([
  0xef53, 0x5846_5342, 0x9123_683e, 0x2fc1_2fc1, 0xf2f5_2010, 0x0102_1994, 0x794c_7630,
]);

export interface LivenessSocket {
  /** What checkLivenessSocket() needs. */
  readonly identity: string;
  /** Remove the socket file before calling this. Otherwise other processes conclude that this one has exited. */
  close(): void;
}

/** Returns undefined where such a socket would prove nothing, or cannot be created. */
export function openLivenessSocket(directory: string, name: string): LivenessSocket | undefined {
  if (process.platform !== "linux" || kernelBootId() === "") return undefined;
  return bestEffort(() => {
    if (!LOCAL_FILE_SYSTEMS.has(statfsSync(directory).type >>> 0)) return undefined;
    const server = createTcpServer((socket) => socket.destroy()).on("error", () => {});
    // Bind a temporary name and rename it, because Node.js removes the file that it has bound when its thread ends.
    const address = openSocketAddress(directory, `${name}.new`);
    try {
      // Without `exclusive`, a worker of node:cluster would have its primary listen instead. With it, this binds at once.
      server.listen({ path: address.path, exclusive: true }).unref();
      giveSocketToOwner(`${directory}/${name}.new`);
      renameSync(`${directory}/${name}.new`, `${directory}/${name}`);
      return { identity: identify(directory, name), close: () => void server.close() };
    } catch (error) {
      server.close();
      throw error;
    } finally {
      address.close();
    }
  });
}

/** "exited" is certain. Connecting never blocks, even if the listener is paused. */
export async function checkLivenessSocket(directory: string, name: string, identity: string): Promise<ProcessState> {
  const isSame = (): boolean => bestEffort(() => identify(directory, name)) === identity;
  const address = isSame() ? bestEffort(() => openSocketAddress(directory, name)) : undefined;
  if (address === undefined) return "unknown";
  const isRefused = await new Promise<boolean>((resolve) => {
    const socket = connectTcp(address.path, () => {
      socket.destroy();
      resolve(false);
    });
    socket.on("error", (error: NodeJS.ErrnoException) => resolve(error.code === "ECONNREFUSED"));
  }).finally(address.close);
  // The listener may have removed the file and closed in the meantime.
  return isRefused && isSame() ? "exited" : "running";
}

function identify(directory: string, name: string): string {
  const { dev, ino } = lstatSync(`${directory}/${name}`, { bigint: true });
  return `${kernelBootId()} ${dev} ${ino}`;
}
