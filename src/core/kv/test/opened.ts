/**
 * Everything that mutants need with public members. Load this file through open-privates.ts, never
 * by importing it.
 */
export { ResultWriter } from "../results/result.ts";
export { KvMachine } from "../machine/machine.ts";
export { KV_MUTANTS, allowMidRevisionJoin, MissingMutationTarget, SPLIT_REVISION_MUTANTS } from "./canaries.ts";
export { getHub } from "./hub-of.ts";
export { createSimpleTable } from "./simple-table.ts";
export { ModelHarness } from "./world.ts";
