/**
 * Builds and loads the simulator with a mutation applied to the shipped sources. The text that an
 * edit replaces must occur exactly once or the build fails, so code cannot move without its edit
 * being updated.
 */
import { mkdtemp, readFile, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import path from "node:path";
import { pathToFileURL } from "node:url";
import { build } from "esbuild";
import type { SimulationOptions, SimulationResult } from "../simulation.ts";
import { repoPath } from "../../support/paths.ts";

/** One text replacement in one file, whose path is relative to src/. */
export interface Edit {
  readonly file: string;
  readonly find: string;
  readonly replace: string;
}

/** For a mutant that an assertion would stop before the checker under test can see its effect. */
export const WITHOUT_ASSERTIONS: Edit = { file: "core/assert.ts", find: "if (!condition)", replace: "if (false)" };

export type Simulate = (options: SimulationOptions) => Promise<SimulationResult>;

export const SOURCES: string = repoPath("src");

/**
 * Builds the simulator with the given edits. `source` selects another entry file, relative to the
 * repository root, which must export a `simulate` function. `close` removes the output.
 */
export async function buildSimulator<S = Simulate>(
  edits: readonly Edit[],
  source = "test/simulation/simulation.ts",
): Promise<{ readonly simulate: S; close(): Promise<void> }> {
  const { file, close } = await buildEdited(edits, source);
  try {
    const { simulate } = (await import(pathToFileURL(file).href)) as { readonly simulate: S };
    return { simulate, close };
  } catch (error) {
    await close();
    throw error;
  }
}

/**
 * Bundles a source file and its imports, with the given edits, into one file that can be imported
 * or run. `close` removes it.
 */
export async function buildEdited(
  edits: readonly Edit[],
  source: string,
): Promise<{ readonly file: string; close(): Promise<void> }> {
  const directory = await mkdtemp(path.join(tmpdir(), "d-engine-mutant-"));
  const close = (): Promise<void> => rm(directory, { recursive: true, force: true });
  try {
    const file = path.join(directory, "edited.mjs");
    const unapplied = new Set(edits);
    await build({
      entryPoints: [repoPath(source)],
      outfile: file,
      bundle: true,
      platform: "node",
      format: "esm",
      target: "node26",
      logLevel: "silent",
      // CommonJS packages need require().
      banner: { js: 'import { createRequire } from "node:module"; const require = createRequire(import.meta.url);' },
      plugins: [
        {
          name: "edits",
          setup: ({ onLoad }) => {
            // Let esbuild read all other files itself, which is much faster.
            const names = edits.map((edit) => path.basename(edit.file).replaceAll(".", "\\."));
            onLoad({ filter: new RegExp(`(${names.join("|")})$`) }, async ({ path: filePath }) => {
              const fileEdits = edits.filter((edit) => path.join(SOURCES, edit.file) === filePath);
              if (fileEdits.length === 0) return undefined;
              let contents = (await readFile(filePath, "utf8")).replaceAll("\r\n", "\n");
              for (const edit of fileEdits) {
                contents = replaceOnce(contents, edit);
                unapplied.delete(edit);
              }
              return { contents, loader: "ts" };
            });
          },
        },
      ],
    });
    for (const edit of unapplied) throw new Error(`${edit.file} does not exist or is not imported by ${source}`);
    return { file, close };
  } catch (error) {
    await close();
    throw error;
  }
}

/** Applies the replacement. Throws unless the text occurs exactly once. */
export function replaceOnce(contents: string, { file, find, replace }: Edit): string {
  const parts = contents.split(find);
  if (parts.length !== 2)
    throw new Error(`the mutant's target text occurs ${parts.length - 1} times in ${file}, expected once: ${find}`);
  return parts.join(replace);
}
