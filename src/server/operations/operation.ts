/** An operation of the API for other languages: its route and its fields. Features declare theirs in tables. */
import type { Schema, Fields } from "./schema.ts";
import { NAME_LENGTH_MAX } from "../../client/limits.ts";

/** Maximum length of a name, and of free text, such as a key or a stack trace. */
const LENGTH_MAX = { name: NAME_LENGTH_MAX, text: 65_536 };

export interface Operation {
  readonly summary: string;
  readonly method: "GET" | "POST";
  readonly path: string;
  /** The fields in the URL, those in the body, and both together. */
  readonly parameters: Schema;
  readonly body: Schema;
  readonly request: Schema;
  readonly response: Schema;
  /** Defaults to JSON. */
  readonly responseType?: string;
  /** Stands in for a body that exceeds the size limit, which is otherwise rejected. The response then has a `warning`. */
  readonly fallbackBody?: Fields | undefined;
}

export type OperationTable<Name extends string = string> = Readonly<Record<Name, Operation>>;

type Properties = Readonly<Record<string, Schema>>;

/** The building blocks of an operation's fields. */
export const SCHEMAS = {
  object: (required: Properties, optional: Properties = {}): Schema => ({
    type: "object",
    properties: { ...required, ...optional },
    required: Object.keys(required),
    additionalProperties: false,
  }),
  integer: (minimum: number, maximum: number = Number.MAX_SAFE_INTEGER): Schema => ({ type: "integer", minimum, maximum }),
  text: (maxLength: number): Schema => ({ type: "string", minLength: 1, maxLength }),
  choice: (...choices: string[]): Schema => ({ type: "string", enum: choices }),
  json: (maxBytes: number): Schema => ({ description: "Any JSON value.", "x-max-bytes": maxBytes }),
  described: (schema: Schema, description: string): Schema => ({ ...schema, description }),
  FLAG: { type: "boolean" } as Schema,
  STRING: { type: "string" } as Schema,
  NAME: { type: "string", minLength: 1, maxLength: LENGTH_MAX.name } as Schema,
  TEXT: { type: "string", minLength: 1, maxLength: LENGTH_MAX.text } as Schema,
  COUNT: { type: "integer", minimum: 0, maximum: Number.MAX_SAFE_INTEGER } as Schema,
};

/** `inUrl` has the fields of the query, and those of the path that are not names. */
export function operation(summary: string, route: string, body: Schema, response: Schema, inUrl: Properties = {}): Operation {
  const { object, described, NAME } = SCHEMAS;
  const [method, path] = route.split(" ") as [Operation["method"], string];
  const inPath = Object.fromEntries(Array.from(path.matchAll(/\{(\w+)\}/g), ([, name]) => [name!, NAME]));
  const parameters = object(inPath, { namespace: described(NAME, "The prefix of client.namespace()."), ...inUrl });
  const properties = { ...parameters.properties, ...body.properties };
  const request = { properties, required: [...parameters.required!, ...body.required!] };
  return { summary, method, path, parameters, body, request, response };
}
