/** Inspects the files in dist/. */
import { readFileSync } from "node:fs";

/** Returns the modules in a bundle, such as "src/errors.ts", from the comments that the bundler puts before each. */
export function bundledModules(file: string): readonly string[] {
  return [...readFileSync(file, "utf8").matchAll(/^\/\/ (\S+\.(?:c?[jt]s|tsx))$/gm)].map(([, name]) => name!);
}
