import { stripTypeScriptTypes } from "node:module";
import { readText } from "./paths.ts";

/**
 * Returns the arguments of Node.js that run a program without loading the type stripper, whose tens of MiB would count against
 * a limit on memory. The program imports only packages, runs in the repository's root, and has its arguments from `argv[1]` on.
 */
export function strippedProgram(file: string): readonly string[] {
  return ["--input-type=module", "--eval", stripTypeScriptTypes(readText(file))];
}
