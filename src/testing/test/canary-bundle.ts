/**
 * Builds the simulator with a bug planted in the shipped sources, and loads it. The text that an
 * edit replaces must be there exactly once, or the build fails. So nobody can move the code and
 * forget the edit.
 */
import { mkdtemp, readFile, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import path from "node:path";
import { fileURLToPath, pathToFileURL } from "node:url";
import { build } from "esbuild";
import type { SimulationOptions, SimulationResult } from "../simulation.ts";

/** Replaces one text in one file. The path of the file begins in src/. */
export interface Edit {
  readonly file: string;
  readonly find: string;
  readonly replace: string;
}

export type Simulate = (options: SimulationOptions) => Promise<SimulationResult>;

/** This path is right from dist/testing/test, where this code runs, and from src/testing/test. */
export const SOURCES: string = path.resolve(path.dirname(fileURLToPath(import.meta.url)), "../../../src");

/**
 * Builds the simulator with these edits. With `source`, it builds that file, which must export a
 * function `simulate`. `close` removes the built file.
 */
export async function buildSimulator<S = Simulate>(
  edits: readonly Edit[],
  source = "testing/simulation.ts",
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
 * Builds a source file with these edits and everything that it imports. The result is one file that
 * can be imported or run. `close` removes it.
 */
export async function buildEdited(
  edits: readonly Edit[],
  source: string,
): Promise<{ readonly file: string; close(): Promise<void> }> {
  const directory = await mkdtemp(path.join(tmpdir(), "d-engine-canary-"));
  const close = (): Promise<void> => rm(directory, { recursive: true, force: true });
  try {
    const file = path.join(directory, "edited.mjs");
    const left = new Set(edits);
    await build({
      entryPoints: [path.join(SOURCES, source)],
      outfile: file,
      bundle: true,
      platform: "node",
      format: "esm",
      target: "node20",
      logLevel: "silent",
      // CommonJS packages need this function.
      banner: { js: 'import { createRequire } from "node:module"; const require = createRequire(import.meta.url);' },
      plugins: [
        {
          name: "edits",
          setup: ({ onLoad }) => {
            // esbuild reads all other files itself, which is much quicker.
            const names = edits.map((edit) => path.basename(edit.file).replaceAll(".", "\\."));
            onLoad({ filter: new RegExp(`(${names.join("|")})$`) }, async ({ path: at }) => {
              const here = edits.filter((edit) => path.join(SOURCES, edit.file) === at);
              if (here.length === 0) return undefined;
              let contents = await readFile(at, "utf8");
              for (const edit of here) {
                contents = replaceOnce(contents, edit);
                left.delete(edit);
              }
              return { contents, loader: "ts" };
            });
          },
        },
      ],
    });
    for (const edit of left) throw new Error(`${edit.file} is no part of ${source}, or not there`);
    return { file, close };
  } catch (error) {
    await close();
    throw error;
  }
}

/** Replaces the text. Throws if it is not there exactly once. */
export function replaceOnce(contents: string, { file, find, replace }: Edit): string {
  const parts = contents.split(find);
  if (parts.length !== 2) throw new Error(`${file} holds ${parts.length - 1} times what the canary looks for: ${find}`);
  return parts.join(replace);
}
