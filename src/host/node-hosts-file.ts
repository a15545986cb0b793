/** Reads the hosts file synchronously, so that no thread of libuv's pool is needed. */
import { readFileSync } from "node:fs";

/** Returns the file's contents, or "" if it is unreadable. */
export function readHostsFile(): string {
  try {
    return readFileSync(process.platform === "win32" ? "C:\\Windows\\System32\\drivers\\etc\\hosts" : "/etc/hosts", "utf8");
  } catch {
    return ""; // Fall back to DNS alone.
  }
}
