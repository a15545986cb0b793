/** Reads the machine's hosts file. The call is synchronous, so it needs no thread of libuv's pool. */
import { readFileSync } from "node:fs";

/** Returns the text of the file, which is empty if it cannot be read. */
export function readHostsFile(): string {
  try {
    return readFileSync(process.platform === "win32" ? "C:\\Windows\\System32\\drivers\\etc\\hosts" : "/etc/hosts", "utf8");
  } catch {
    return ""; // Names are asked of the name servers alone.
  }
}
