/** Standard Schema, with which documents, jobs and messages are validated. */
import { invalidArgument, type ValueIssue } from "../errors.ts";

/** The subset of Standard Schema v1 (standardschema.dev) that d-engine uses. */
export interface DocumentSchema<In = unknown, Out = In> {
  readonly "~standard": {
    readonly version: 1;
    readonly validate: (value: unknown) => SchemaResult | Promise<SchemaResult>;
    readonly types?: { readonly input: In; readonly output: Out } | undefined;
  };
}

/** The value is valid if `issues` is undefined. */
export interface SchemaResult {
  readonly value?: unknown;
  readonly issues?: readonly SchemaIssue[] | undefined;
}

interface SchemaIssue {
  readonly message: string;
  readonly path?: readonly (PropertyKey | { readonly key: PropertyKey })[] | undefined;
}

/** Throws INVALID_ARGUMENT. */
export function checkSchema(schema: DocumentSchema | undefined): void {
  if (typeof schema?.["~standard"]?.validate !== "function")
    throw invalidArgument("schema", "must be a Standard Schema, such as one from zod, valibot or arktype");
}

export function toValueIssues(issues: NonNullable<SchemaResult["issues"]>): ValueIssue[] {
  return Array.from(issues, ({ message, path = [] }) => ({
    message,
    path: Array.from(path, (step) => (typeof step === "object" ? step.key : step)),
  }));
}

/** Throws INVALID_ARGUMENT. */
export function checkCodec(codec: { readonly encode: unknown; readonly decode: unknown }): void {
  if (typeof codec?.encode !== "function" || typeof codec.decode !== "function")
    throw invalidArgument("codec", "must have encode and decode functions");
}
