/** What tests must know about the operating system. Each `NO_` constant is a reason to skip, or false. */
import { existsSync } from "node:fs";

export const IS_WINDOWS: boolean = process.platform === "win32";
export const IS_WINE: boolean = IS_WINDOWS && process.env["WINEPREFIX"] !== undefined;

export const NO_PROCFS: string | false = process.platform !== "linux" && "only Linux has /proc";
export const NO_POSIX_SHELL: string | false = IS_WINDOWS && "Windows has no POSIX shell";
export const NO_SIGNALS: string | false = IS_WINDOWS && "Windows has no signals";

/** Returns a path whose creation keeps failing however many of its ancestors are tried. */
export function uncreatableDirectory(): string {
  if (!IS_WINDOWS) return process.platform === "linux" ? "/proc/missing/data" : "/dev/null/missing/data";
  const missingDrive = "QRSTUVWXY".split("").find((letter) => !existsSync(`${letter}:\\`));
  return `${missingDrive}:\\missing\\data`;
}
