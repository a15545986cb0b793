/** Drives the Chromium that is on the PATH. */
import { existsSync } from "node:fs";
import path from "node:path";
import { chromium, type Browser } from "playwright-core";

const executablePath = (process.env["PATH"] ?? "")
  .split(path.delimiter)
  .map((directory) => path.join(directory, "chromium"))
  .find((file) => existsSync(file));

/** For the `skip` option of a test. */
export const WITHOUT_BROWSER: string | false = executablePath === undefined && "Chromium is not installed";

export function launchBrowser(flags: readonly string[] = []): Promise<Browser> {
  return chromium.launch({
    executablePath: executablePath!,
    args: ["--disable-gpu", "--disable-quic", "--no-proxy-server", ...flags],
  });
}
