/* oxlint-disable no-restricted-imports -- part of the data directory's lock, outside the deterministic core */
/**
 * On a network file system, the lock socket of another host refuses connections just like that of a
 * dead process. The holder therefore names its host in a file next to its socket.
 */
import { readFileSync, statfsSync, writeFileSync } from "node:fs";
import { hostname, platform } from "node:os";
import { monotonicOrigin } from "../host/node-clock.ts";

/** NFS, SMB, CIFS, SMB2, Ceph, GFS2, OCFS2 and Lustre, as statfs(2) identifies them on Linux. */
const NETWORK_FILE_SYSTEMS: ReadonlySet<number> = new Set([
  0x6969, 0x517b, 0xff53_4d42, 0xfe53_4d42, 0x00c3_6400, 0x0116_1970, 0x7461_636f, 0x0bd0_0bd0,
]);

const bootId = (): string => monotonicOrigin().split(" ")[0]!;

/**
 * Writes the file, but only on a network file system. A local disk is attached to one host at a
 * time, and must open on the next without an operator.
 */
export function recordLockHost(directory: string, file: string): void {
  if (platform() !== "linux" || !NETWORK_FILE_SYSTEMS.has(statfsSync(directory).type >>> 0)) return;
  writeFileSync(file, JSON.stringify({ host: hostname(), bootId: bootId() }));
}

/** Returns the name of the host in the file, unless it is this machine: the same kernel, or the same name after a reboot. */
export function readOtherLockHost(file: string): string | undefined {
  try {
    const recorded = JSON.parse(readFileSync(file, "utf8")) as { readonly host: string; readonly bootId: string };
    return recorded.host === hostname() || recorded.bootId === bootId() ? undefined : recorded.host;
  } catch {
    return undefined;
  }
}
