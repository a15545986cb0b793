/** Finds the files on which a part's results depend, so that a change of any other file does not make them older. */
import { createHash } from "node:crypto";
import { existsSync, readFileSync } from "node:fs";
import path from "node:path";
import { repoPath } from "../support/paths.ts";
import { git } from "../support/shipped-code.ts";

/** The text of each file, by its path from the repository's root. */
export type SourceTree = ReadonlyMap<string, string>;

/** They decide how all code is compiled, and which dependencies it has. */
const BUILD_FILES = ["package.json", "package-lock.json", "tsconfig.base.json"];
const PACKAGE_FILES = ["src/", "rolldown.config.ts", "scripts/bundle.ts", "scripts/declarations.ts"];
/** The start of a string, up to its end or its first placeholder, if it looks like a path. */
const PATH_LITERAL = /(?<=["`])[\w.-]*[./][\w./-]*(?=["`]|\$\{)/g;
const TYPE_IMPORT = /^(?:import|export) type [^;]*;/gm;
/** A test that imports the package or starts a process may run any of the shipped code. */
const PACKAGE_IMPORT = /from "(?:d-engine["/]|node:child_process)/;

/** Documents, and the settings of git, CI and the linters. */
const isIgnored = (file: string): boolean => /\.md$|^docs\/|^\./.test(file);
const isTest = (file: string): boolean => file.endsWith(".test.ts") || file.includes("/test/");

/** Includes uncommitted files, and those that the build generates. */
export function readSourceTree(): SourceTree {
  const files = git("ls-files", "--cached", "--others", "--exclude-standard", "-z").split("\0");
  files.push(...git("ls-files", "--others", "--ignored", "--exclude-standard", "-z", "src/*.generated.ts").split("\0"));
  const present = files.filter((file) => file !== "" && !isIgnored(file) && existsSync(repoPath(file)));
  return new Map(present.map((file) => [file, readFileSync(repoPath(file), "latin1")]));
}

/**
 * Returns the roots, and every file that their code names in a string, transitively: in an import, as a program to start, or as
 * data. A path that ends with a slash stands for a directory without its tests.
 */
export function findSources(roots: readonly string[], tree: SourceTree): readonly string[] {
  const sources = new Set<string>();
  const directories = new Set<string>();
  const add = (name: string): void => {
    if (tree.has(name)) sources.add(name);
    if (!name.endsWith("/") || directories.has(name)) return;
    directories.add(name);
    for (const file of tree.keys()) if (file.startsWith(name) && !isTest(file)) sources.add(file);
  };
  for (const root of [...roots, ...BUILD_FILES]) add(root);
  for (const file of sources) {
    if (!/\.c?tsx?$/.test(file)) continue;
    const code = tree.get(file)!.replaceAll(TYPE_IMPORT, "");
    if (PACKAGE_IMPORT.test(code)) for (const name of PACKAGE_FILES) add(name);
    for (const literal of code.match(PATH_LITERAL) ?? []) {
      add(literal);
      if (!literal.endsWith("/")) add(path.posix.join(path.posix.dirname(file), literal));
    }
  }
  return [...sources].toSorted();
}

/** Returns a hash of a part's sources, and of the command that says what it runs. */
export function identifyCode(roots: readonly string[], command: string, tree: SourceTree): string {
  const hash = createHash("sha256").update(command);
  for (const file of findSources(roots, tree)) hash.update(`\0${file}\0${tree.get(file)}`, "latin1");
  return hash.digest("hex").slice(0, 10);
}
