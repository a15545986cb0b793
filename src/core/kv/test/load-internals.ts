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

/** These files have public members with clashing names, and no mutant patches them. */
const UNMODIFIED_FILES = /\/table\/(?:key-index|packed-table|shared-control)\.ts$/;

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
      target: "node20",
      logLevel: "silent",
      plugins: [
        {
          name: "expose private members",
          setup: ({ onLoad }) => {
            onLoad({ filter: /\/core\/kv\/.*\.ts$/ }, async ({ path: file }) => {
              if (UNMODIFIED_FILES.test(file)) return undefined;
              return { contents: (await readFile(file, "utf8")).replaceAll(/#(?=[a-z]\w*)/g, ""), loader: "ts" };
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
