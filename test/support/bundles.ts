/** Inspects the files in dist/. */
import { readFileSync } from "node:fs";

/** Returns the modules in a bundle, such as "src/errors.js", from the comments that the bundler puts before each. */
export function bundledModules(file: string): readonly string[] {
  return [...readFileSync(file, "utf8").matchAll(/^\/\/ (\S+\.c?js)$/gm)].map(([, name]) => name!);
}
