/** The calls of RemoteMachine with JSON text, for the CLI, the dashboard and other languages. */
import type { CallOptions, Revision } from "../../../client/kv.ts";
import { describeValue } from "../../../client/validation.ts";
import { EngineError, fromWire, invalidArgument } from "../../../errors.ts";
import type { ExecuteOptions } from "../api.ts";
import { withSharedHandle, type MachineClient } from "./shared-handle.ts";

export interface JsonState {
  readonly value: string;
  readonly revision: Revision;
  readonly version: number;
}

/** `pointer` is a JSON Pointer (RFC 6901), whose first slash may be left out. Rejects with NOT_FOUND if nothing is there. */
export async function getJson(client: MachineClient, name: string, pointer: string, options: CallOptions): Promise<JsonState> {
  const path = parsePointer(pointer);
  const { value, revision, version } = await withSharedHandle(client, name, (machine) => machine.read(path, "json", options));
  if (value !== undefined) return { value, revision, version };
  const hint = /[.[]/.test(pointer) ? "; separate its parts with slashes, as in /owners/17" : "";
  const message = `machine ${name} has nothing at the path ${describeValue(pointer)}${hint}`;
  throw new EngineError("NOT_FOUND", message, { resource: "machine", id: name });
}

/** Whatever the command throws becomes REJECTED, and an input that its schema rejects INVALID_ARGUMENT. */
export async function executeJson(
  client: MachineClient,
  name: string,
  command: string,
  input: string | undefined,
  options: ExecuteOptions,
): Promise<{ readonly result: string | undefined; readonly revision: Revision }> {
  const parsed = input === undefined ? undefined : parseInput(input);
  const outcome = await withSharedHandle(client, name, (machine) =>
    machine.run(command, parsed, "json", options).catch((error: unknown) => {
      if (EngineError.is(error, "INVALID_ARGUMENT") && error.details.argument === "name")
        throw invalidArgument("command", error.details.reason);
      throw EngineError.is(error, "INVALID_VALUE") ? invalidArgument("input", error.message) : error;
    }),
  );
  if (outcome.outcome === "returned") return { result: outcome.value, revision: outcome.revision };
  // These are the machine's own rejections.
  const error = outcome.engineError && fromWire(outcome.engineError);
  const isReusedKey = EngineError.is(error, "INVALID_ARGUMENT") && error.details.argument === "idempotencyKey";
  if (error !== undefined && (isReusedKey || error.mayHaveApplied || error.code === "OVERLOADED")) throw error;
  const reason = outcome.value ?? outcome.error.message;
  throw new EngineError("REJECTED", `the command ${command} threw: ${reason}`, { reason });
}

function parsePointer(pointer: string): string[] {
  if (/~(?![01])/.test(pointer)) throw invalidArgument("path", "must write a tilde as ~0, and a slash inside a key as ~1");
  const segments = pointer.replace(/^\//, "");
  return segments === "" ? [] : segments.split("/").map((segment) => segment.replaceAll("~1", "/").replaceAll("~0", "~"));
}

function parseInput(text: string): unknown {
  const revive = (_key: string, value: unknown, { source = "" }: { readonly source?: string } = {}): unknown => {
    const isRounded = typeof value === "number" && !Number.isSafeInteger(value) && /^-?\d+$/.test(source);
    if (!isRounded && value !== Number.POSITIVE_INFINITY && value !== Number.NEGATIVE_INFINITY) return value;
    throw invalidArgument("input", `has the number ${describeValue(source)}, which JavaScript would round; send it as a string`);
  };
  try {
    return JSON.parse(text, revive);
  } catch (error) {
    if (error instanceof RangeError) throw invalidArgument("input", "is nested too deeply");
    throw error instanceof SyntaxError
      ? invalidArgument("input", `must be JSON, in which text has double quotes, got ${describeValue(text)}`)
      : error;
  }
}
