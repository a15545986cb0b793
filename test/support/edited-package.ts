/** Other builds of the package, made by editing a copy of dist/: later versions, and mutants. */
import assert from "node:assert/strict";
import { cpSync, readdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import path from "node:path";
import { VERSION } from "../../src/version.ts";
import { repoPath } from "./paths.ts";

/** Replaces every occurrence of the first text with the second. */
export type BundleEdit = readonly [find: string, replace: string];

export const NEXT_VERSION: BundleEdit = [`"${VERSION}"`, '"99.0.0"'];

/**
 * Edits the ES modules in a `dist` directory. As in a real build, the chunks get new names, so a running
 * process can no longer load the old ones. Throws if the text of an edit is not found.
 */
export function editBundles(dist: string, edits: readonly BundleEdit[]): void {
  const files = readdirSync(dist, { recursive: true, encoding: "utf8" }).filter((file) => /\.m?js$/.test(file));
  const rename = (text: string): string =>
    text.replaceAll(/[\w-]+-[\w-]{8}\.js/g, (name) => (chunks.has(name) ? `next-${name}` : name));
  const entryPoints = readFileSync(repoPath("package.json"), "utf8");
  const chunks = new Set(files.filter((file) => /^[\w-]+-[\w-]{8}\.js$/.test(file) && !entryPoints.includes(file)));
  const unused = new Set(edits);
  for (const file of files) {
    let text = readFileSync(path.join(dist, file), "utf8");
    for (const edit of edits) {
      if (text.includes(edit[0])) unused.delete(edit);
      text = text.replaceAll(...edit);
    }
    rmSync(path.join(dist, file));
    writeFileSync(path.join(dist, rename(file)), rename(text));
  }
  assert.deepEqual([...unused], [], "the text of these edits is not in the package");
}

/** Copies the package into an empty directory. Programs in its test/support import that copy. */
export function copyPackage(directory: string, edits: readonly BundleEdit[] = []): void {
  for (const name of ["package.json", "dist", "test/support"])
    cpSync(repoPath(name), path.join(directory, name), {
      recursive: true,
      filter: (file) => !/\/types$|\.cjs$/.test(file) || /load-/.test(file),
    });
  for (const name of ["node_modules", "src"]) symlinkSync(repoPath(name), path.join(directory, name));
  if (edits.length > 0) editBundles(path.join(directory, "dist"), edits);
}
