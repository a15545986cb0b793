/** Validates a machine's definition, and flattens its chain of versions. */
import { types } from "node:util";
import { checkCodec, checkSchema, type DocumentSchema } from "../../../client/schema.ts";
import { checkFlag, checkNumber, checkOptions, checkSegment, describeValue, isPlainRecord } from "../../../client/validation.ts";
import { blameArgument, invalidArgument } from "../../../errors.ts";
import { createHash } from "../../../host/node-builtins.ts";
import type { MachineCodec, MachineCommand, MachineDefinition } from "../api.ts";
import { findForbiddenCall } from "./determinism-checker.ts";

const KNOWN_DEFINITION: ReadonlySet<string> = new Set([
  "name",
  "version",
  "initial",
  "commands",
  "schemas",
  "effects",
  "previous",
  "migrate",
  "codec",
  "rollback",
]);

/** The code of one version. */
export interface MachineRules {
  readonly version: number;
  readonly commands: ReadonlyMap<string, MachineCommand<object, unknown>>;
  readonly schemas: ReadonlyMap<string, DocumentSchema>;
  readonly effects: ReadonlySet<string>;
  readonly migrate: ((state: object) => unknown) | undefined;
  /** Undefined for the default encoding. */
  readonly codec: MachineCodec<object> | undefined;
  readonly rollback: boolean;
  /** A hash of the functions' source. It differs after a rebuild too, and misses the code that they call. */
  readonly source: string;
  /** The commands whose source reads the clock or a random source, each with that call. */
  readonly forbiddenCalls: ReadonlyMap<string, string>;
}

/** All that a process knows of a machine's code. Its versions are consecutive. */
export interface MachineCode {
  readonly name: string;
  readonly initial: object;
  readonly newest: MachineRules;
  readonly versions: ReadonlyMap<number, MachineRules>;
}

/** Throws INVALID_ARGUMENT. */
export function resolveMachineCode(definition: MachineDefinition): MachineCode {
  const newest = resolveRules(definition);
  const { name, initial } = definition;
  const versions = new Map([[newest.version, newest]]);
  for (let { previous } = definition; previous !== undefined; previous = previous.previous) {
    const rules = resolveRules(previous);
    const expected = newest.version - versions.size;
    if (previous.name !== name) throw invalidArgument("previous", `must have the name ${name}, got ${previous.name}`);
    if (rules.version !== expected) {
      const reason = `must have version ${expected}, got ${rules.version}; raise the version by one for each change`;
      throw invalidArgument("previous", expected === 0 ? "needs a version above 1 in the definition that names it" : reason);
    }
    if (rules.migrate !== undefined && rules.migrate === versions.get(expected + 1)!.migrate)
      throw invalidArgument(
        "migrate",
        `is that of version ${expected} and would run twice; after a spread, set migrate: undefined`,
      );
    versions.set(rules.version, rules);
  }
  return { name, initial, newest, versions };
}

function resolveRules(definition: MachineDefinition): MachineRules {
  if (typeof definition !== "object" || definition === null)
    throw invalidArgument("definition", `must be the result of defineMachine(), got ${describeValue(definition)}`);
  checkOptions(definition, KNOWN_DEFINITION, "definition");
  const { name, version = 1, initial, commands, schemas = {}, effects = {}, migrate, codec, rollback = true } = definition;
  checkSegment(name);
  checkNumber(version, "version", { min: 1 });
  if (codec !== undefined) checkCodec(codec);
  checkFlag(rollback, "rollback");
  if (typeof initial !== "object" || initial === null)
    throw invalidArgument("initial", `must be an object that commands can change, got ${describeValue(initial)}`);
  if (!isPlainRecord(commands))
    throw invalidArgument("commands", `must be an object of functions, got ${describeValue(commands)}`);
  if (!isPlainRecord(schemas)) throw invalidArgument("schemas", `must be an object of schemas, got ${describeValue(schemas)}`);
  checkEffects(effects);
  for (const [key, command] of Object.entries(commands)) checkSynchronous(command, `commands.${key}`);
  if (migrate !== undefined) checkSynchronous(migrate, "migrate");
  for (const [key, schema] of Object.entries(schemas)) {
    if (!Object.hasOwn(commands, key)) throw invalidArgument("schemas", `there is no command named ${key}`);
    checkSchema(schema as DocumentSchema);
  }
  const functions = Object.entries(commands as Record<string, MachineCommand<object, unknown>>);
  const sources = functions.map(([key, command]) => `${key} ${String(command)}`).toSorted();
  const forbiddenCalls = new Map<string, string>();
  for (const [key, command] of functions) {
    const call = findForbiddenCall(command);
    if (call !== undefined) forbiddenCalls.set(key, call);
  }
  return {
    version,
    source: createHash("sha256")
      .update([...sources, String(migrate)].join("\n"))
      .digest("base64url")
      .slice(0, 12),
    forbiddenCalls,
    commands: new Map(functions),
    schemas: new Map(Object.entries(schemas as Record<string, DocumentSchema>)),
    effects: new Set(Object.keys(effects)),
    migrate: migrate as MachineRules["migrate"],
    codec,
    rollback,
  };
}

function checkEffects(effects: unknown): void {
  if (!isPlainRecord(effects))
    throw invalidArgument("effects", `must be an object such as { sent: { id: "" } }, got ${describeValue(effects)}`);
  for (const [name, example] of Object.entries(effects)) {
    blameArgument("effects", () => checkSegment(name));
    if (typeof example === "function" || "~standard" in Object(example))
      throw invalidArgument(`effects.${name}`, "must be an example of its payload; pass its handler to machine.work()");
  }
}

function checkSynchronous(value: unknown, argument: string): void {
  if (typeof value !== "function") throw invalidArgument(argument, `must be a function, got ${describeValue(value)}`);
  if (types.isAsyncFunction(value) || types.isGeneratorFunction(value))
    throw invalidArgument(argument, "must be synchronous; do any I/O before execute(), and pass its result as the input");
}
