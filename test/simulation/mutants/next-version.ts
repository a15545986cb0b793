/** A hypothetical next version, for upgrade tests. */
import { FEATURE_LEVEL } from "../../../src/core/feature-levels.ts";
import type { Edit } from "./mutant-bundle.ts";

export const NEXT_VERSION = "99.0.0";
export const NEXT_LEVEL: number = FEATURE_LEVEL + 1;
/** An opcode that no command has. */
export const NEXT_PUT = 200;

/** Edits that add a feature level at which every put is the new operation NEXT_PUT. */
export const NEXT_EDITS: readonly Edit[] = [
  { file: "core/feature-levels.ts", find: "},\n];", replace: `}, { since: "${NEXT_VERSION}" }];` },
  {
    file: "core/kv/commands/command-table.ts",
    find: "function leaseOf(",
    replace: `DECLARATIONS[${NEXT_PUT}] = { ...DECLARATIONS[1], featureLevel: ${NEXT_LEVEL} };\nfunction leaseOf(`,
  },
  {
    file: "core/kv/commands/command.ts",
    find: "this.#append(header.OP_PUT, flags,",
    replace: `this.#append(this.#featureLevel >= ${NEXT_LEVEL} ? ${NEXT_PUT} : header.OP_PUT, flags,`,
  },
  { file: "core/kv/machine/entry-applier.ts", find: "case header.OP_PUT:", replace: `case header.OP_PUT: case ${NEXT_PUT}:` },
  {
    file: "core/kv/machine/key-commands.ts",
    find: "const isPut = commands.op === OP_PUT",
    replace: `const isPut = commands.op === ${NEXT_PUT} || commands.op === OP_PUT`,
  },
];
