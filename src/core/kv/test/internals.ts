/**
 * Everything that mutants need with public members. Load this file through load-internals.ts, never
 * by importing it.
 */
export { ResultWriter } from "../results/result.ts";
export { KvMachine } from "../machine/machine.ts";
export { KV_MUTANTS, allowMidRevisionJoin, MissingMutationTarget, SPLIT_REVISION_MUTANTS } from "./mutants.ts";
export { getHub } from "./hub-registry.ts";
export { createSimpleTable } from "./simple-table.ts";
export { ModelHarness } from "./model-harness.ts";
