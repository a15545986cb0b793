/**
 * Builds many mutants into one bundle and switches between them at runtime (Untch, Offutt and
 * Harrold, "Mutation analysis using mutant schemata", 1993). With one bundle per mutant, V8 spends
 * more time reoptimizing the same code than the simulations take.
 *
 * Each function that a mutant edits gets one branch for that mutant, with the edited body.
 */
import path from "node:path";
import { parseSync, Visitor, type ArrowFunctionExpression, type Function as FunctionNode } from "oxc-parser";
import { SOURCES, buildSimulator, replaceOnce, type Edit, type Simulate } from "./mutant-bundle.ts";
import { readText } from "../../support/paths.ts";

type Mutant = readonly Edit[];

interface Body {
  readonly start: number;
  readonly end: number;
  /** The edited text of this body, by mutant index. */
  readonly variants: Map<number, string>;
}

interface SourceFile {
  readonly text: string;
  /** The block bodies of the outermost functions, in source order. */
  readonly bodies: readonly Body[];
}

const switches = globalThis as { activeMutant?: number };

function parse(file: string): SourceFile {
  const text = readText(path.join(SOURCES, file));
  const bodies: Body[] = [];
  const onFunction = ({ body }: FunctionNode | ArrowFunctionExpression): void => {
    if (body?.type === "BlockStatement" && body.start >= (bodies.at(-1)?.end ?? 0))
      bodies.push({ start: body.start, end: body.end, variants: new Map() });
  };
  new Visitor({ FunctionDeclaration: onFunction, FunctionExpression: onFunction, ArrowFunctionExpression: onFunction }).visit(
    parseSync(file, text).program,
  );
  return { text, bodies };
}

function withBranches({ text, bodies }: SourceFile): string {
  let result = text;
  for (const { start, end, variants } of bodies.toReversed()) {
    if (variants.size === 0) continue;
    const branches = [...variants].map(([index, body]) => `if (globalThis.activeMutant === ${index}) ${body} else `);
    result = `${result.slice(0, start)}{ ${branches.join("")}${text.slice(start, end)} }${result.slice(end)}`;
  }
  return result;
}

export interface MutantSchemata {
  /** Calls `run` with a simulator in which only this mutant is active. An empty mutant is the unchanged code. */
  with<T>(mutant: Mutant, run: (simulate: Simulate) => Promise<T>): Promise<T>;
  close(): Promise<void>;
}

/** Builds the simulator with these mutants. One that edits anything but function bodies gets its own bundle when it is used. */
export async function buildSchemata(mutants: readonly Mutant[]): Promise<MutantSchemata> {
  const files = new Map([...new Set(mutants.flat().map(({ file }) => file))].map((file) => [file, parse(file)]));
  const findBody = ({ file, find }: Edit): Body | undefined => {
    const { text, bodies } = files.get(file)!;
    const offset = text.indexOf(find);
    if (offset !== text.lastIndexOf(find)) return undefined;
    return bodies.find(({ start, end }) => start <= offset && offset + find.length <= end);
  };
  const shared = mutants.filter((edits) => edits.every((edit) => findBody(edit) !== undefined));
  for (const [index, edits] of shared.entries()) {
    for (const edit of edits) {
      const { start, end, variants } = findBody(edit)!;
      variants.set(index, replaceOnce(variants.get(index) ?? files.get(edit.file)!.text.slice(start, end), edit));
    }
  }
  const bundle = await buildSimulator(
    [...files].map(([file, source]) => ({ file, find: source.text, replace: withBranches(source) })),
  );
  return {
    async with(mutant, run) {
      switches.activeMutant = shared.indexOf(mutant);
      if (mutant.length === 0 || shared.includes(mutant)) return run(bundle.simulate);
      const ownBundle = await buildSimulator(mutant);
      try {
        return await run(ownBundle.simulate);
      } finally {
        await ownBundle.close();
      }
    },
    close: bundle.close,
  };
}
