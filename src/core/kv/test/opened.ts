/**
 * Everything that mutants need with public members. Load this file through open-privates.ts, never
 * by importing it.
 */
export { ResultWriter } from "../results/result.ts";
export { KvMachine } from "../machine/machine.ts";
export { CANARIES, joinInTheMiddle, NothingToSpoil, PART_CANARIES } from "./canaries.ts";
export { hubOf } from "./hub-of.ts";
export { createSimpleTable } from "./simple-table.ts";
export { World } from "./world.ts";
