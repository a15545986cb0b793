/**
 * d-engine/client: only connect() and defineMachine(), for processes that do not embed an engine. Re-exports all of
 * d-engine's types.
 */
export type * from "../index.ts";
export { connect } from "./connect.ts";
export { EngineError } from "../errors.ts";
export { defineMachine } from "../features/machines/client/define-machine.ts";
