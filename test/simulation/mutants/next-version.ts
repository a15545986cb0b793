/** A hypothetical next version, for upgrade tests. */
import { FEATURE_LEVEL, featureLevelOf } from "../../../src/core/feature-levels.ts";
import type { Edit } from "./mutant-bundle.ts";

export const NEXT_VERSION = "99.0.0";
export const NEXT_LEVEL: number = FEATURE_LEVEL + 1;
export const NEXT_PUT: number = featureLevelOf(FEATURE_LEVEL).maxOperation + 1;

/** Edits that add a feature level at which every put is the new operation NEXT_PUT. */
export const NEXT_EDITS: readonly Edit[] = [
  { file: "core/feature-levels.ts", find: "},\n];", replace: `}, { since: "${NEXT_VERSION}", maxOperation: ${NEXT_PUT} }];` },
  {
    file: "core/kv/commands/command.ts",
    find: "KNOWN_FLAGS[op];",
    replace: `KNOWN_FLAGS[op === ${NEXT_PUT} ? OP_PUT : op];`,
  },
  {
    file: "core/kv/commands/command.ts",
    find: "this.#append(OP_PUT, flags,",
    replace: `this.#append(this.#featureLevel >= ${NEXT_LEVEL} ? ${NEXT_PUT} : OP_PUT, flags,`,
  },
  {
    file: "core/kv/machine/key-commands.ts",
    find: "const isPut = commands.op === OP_PUT",
    replace: `const isPut = commands.op === ${NEXT_PUT} || commands.op === OP_PUT`,
  },
];
