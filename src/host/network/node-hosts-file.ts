/** Reads the hosts file synchronously, so that no thread of libuv's pool is needed. */
import { readFileSync } from "node:fs";
import { bestEffort } from "../best-effort.ts";

/** Returns the file's contents, or "" if it is unreadable. */
export function readHostsFile(): string {
  const path = process.platform === "win32" ? "C:\\Windows\\System32\\drivers\\etc\\hosts" : "/etc/hosts";
  return bestEffort(() => readFileSync(path, "utf8")) ?? "";
}
