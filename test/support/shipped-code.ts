/** Identifies the code that recorded results describe. */
import { execFileSync } from "node:child_process";
import { createHash } from "node:crypto";
import { readText, ROOT } from "./paths.ts";

export const git = (...args: string[]): string =>
  execFileSync("git", args, { cwd: ROOT, encoding: "utf8", maxBuffer: 64 << 20 }).trim();

/** Returns the package's version, and a hash of the files in src/ that it is built from. Tests do not count. */
export function identifyShippedCode(): { readonly version: string; readonly source: string } {
  const hash = createHash("sha256");
  for (const file of git("ls-files", "--", "src", ":!*.test.ts", ":!src/**/test/*").split("\n"))
    hash.update(`${file}\0${readText(file)}\0`);
  const { version } = JSON.parse(readText("package.json")) as { readonly version: string };
  return { version, source: hash.digest("hex").slice(0, 10) };
}
