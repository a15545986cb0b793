/**
 * Loads the key-value code with its private members made public. A mutant replaces a method with a
 * faulty one, which JavaScript allows for `step()` but not for `#step()`, so this bundles a copy of
 * the sources with the `#` removed.
 */
import { readFile, rm } from "node:fs/promises";
import path from "node:path";
import { fileURLToPath, pathToFileURL } from "node:url";
import { build } from "esbuild";
import { repoPath } from "../../../../test/support/paths.ts";

/** Removes the `#` from private members, except where the class has a public member of the same name. */
function exposePrivateMembers(source: string): string {
  return source.replaceAll(/^(?:export )?(?:abstract )?class .*?^}/gms, (body) => {
    const declarations = body.matchAll(/^ {2}(?:(?:static|override|readonly|async|get|set) )*\*?(#?\w+)/gm);
    const declared = new Set(Array.from(declarations, ([, name]) => name));
    return body.replaceAll(/#([a-z]\w*)/g, (member, name: string) => (declared.has(name) ? member : name));
  });
}

export async function loadKvInternals(): Promise<typeof import("./internals.ts")> {
  // Write the bundle next to this file so that it can resolve the project's packages.
  const outfile = path.join(path.dirname(fileURLToPath(import.meta.url)), `opened-${process.pid}.mjs`);
  try {
    await build({
      entryPoints: [repoPath("src/core/kv/test/internals.ts")],
      outfile,
      bundle: true,
      packages: "external",
      platform: "node",
      format: "esm",
      target: "node26",
      logLevel: "silent",
      plugins: [
        {
          name: "expose private members",
          setup: ({ onLoad }) => {
            onLoad({ filter: /[\\/]core[\\/]kv[\\/].*\.ts$/ }, async ({ path: file }) => {
              return { contents: exposePrivateMembers(await readFile(file, "utf8")), loader: "ts" };
            });
          },
        },
      ],
    });
    return (await import(pathToFileURL(outfile).href)) as typeof import("./internals.ts");
  } finally {
    await rm(outfile, { force: true });
  }
}
