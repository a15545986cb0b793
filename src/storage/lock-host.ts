/* oxlint-disable no-restricted-imports -- part of the data directory's lock, outside the deterministic core */
/**
 * On a network file system, the lock socket of another host refuses connections just like that of a
 * dead process. The holder therefore names its host in a file next to its socket.
 */
import { readFileSync, statfsSync } from "node:fs";
import { hostname, platform } from "node:os";
import { EngineError } from "../errors.ts";
import { monotonicOrigin } from "../host/time/node-clock.ts";
import { writeForOwner } from "../host/files/node-file-owner.ts";

/** NFS, SMB, CIFS, SMB2, Ceph, GFS2, OCFS2 and Lustre, as statfs(2) identifies them on Linux. */
const NETWORK_FILE_SYSTEMS: ReadonlySet<number> = new Set([
  0x6969, 0x517b, 0xff53_4d42, 0xfe53_4d42, 0x00c3_6400, 0x0116_1970, 0x7461_636f, 0x0bd0_0bd0,
]);

const bootId = (): string => monotonicOrigin().split(" ")[0]!;

/**
 * The holder's host matters only on a network file system. A local disk is attached to one host at a time, and must open on the
 * next one without an operator's help.
 */
export function isOnNetworkFileSystem(directory: string): boolean {
  return platform() === "linux" && NETWORK_FILE_SYSTEMS.has(statfsSync(directory).type >>> 0);
}

export function recordLockHost(file: string): void {
  writeForOwner(file, JSON.stringify({ host: hostname(), bootId: bootId() }));
}

/**
 * Throws IN_USE if the file names another host. The host is this one if the boot ID matches, or, after a reboot, the hostname.
 */
export function checkLockHost(directory: string, file: string): void {
  let host: string;
  try {
    const recorded = JSON.parse(readFileSync(file, "utf8")) as { readonly host: string; readonly bootId: string };
    if (recorded.host === hostname() || recorded.bootId === bootId()) return;
    host = recorded.host;
  } catch (error) {
    // A crash can leave the file missing or incomplete. An unreadable one may belong to a running host.
    const { syscall, code } = error as NodeJS.ErrnoException;
    if (syscall === undefined || code === "ENOENT") return;
    host = `unknown (${code})`;
  }
  const message =
    `${directory} is in use by host ${host}, and only processes of one host can share it; ` +
    `if that host is down for good, delete ${file}`;
  throw new EngineError("IN_USE", message, { resource: "dataDir", location: directory });
}
