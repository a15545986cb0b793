/** d-engine/client: connect() alone, for processes that embed no engine. It has all types of d-engine. */
export type * from "../index.ts";
export { connect } from "./connect.ts";
export { EngineError } from "../errors.ts";
