/** Validates a command's input, and turns it into its form in the log. */
import { toValueIssues, type SchemaResult } from "../../../client/schema.ts";
import { checkName, describeValue } from "../../../client/validation.ts";
import { blameArgument, EngineError, invalidArgument, invalidValue } from "../../../errors.ts";
import { bestEffort } from "../../../host/best-effort.ts";
import { createHash } from "../../../host/node-builtins.ts";
import type { LoggedCommand, MachineFormat } from "../format.ts";
import { nondeterminismError } from "./determinism-checker.ts";
import type { MachineCode, MachineRules } from "./machine-rules.ts";
import { describeInputLimit, encodeInput, JsonCopier, parseValue } from "./machine-values.ts";

/** The longest escape of JSON. */
export const CHARACTER_BYTES_MAX = 6;

export interface EncodedCall {
  readonly name: string;
  idempotency: { readonly key: string; fingerprint: string | undefined } | undefined;
  /** Set by encode(), with its approximate length. */
  command: LoggedCommand | undefined;
  characters: number;
}

export class CommandEncoder {
  readonly maxBytes: number;
  readonly #code: MachineCode;
  readonly #json: JsonCopier;

  constructor(code: MachineCode, maxBytes: number) {
    this.#code = code;
    this.maxBytes = maxBytes;
    this.#json = new JsonCopier(maxBytes);
  }

  /** Throws INVALID_ARGUMENT. */
  checkCommand(name: string): void {
    const { commands } = this.#code.newest;
    if (commands.has(name)) return;
    const known = [...commands.keys()].join(", ");
    throw invalidArgument("name", `must be a command of machine ${this.#code.name} (${known}), got ${describeValue(name)}`);
  }

  /** This precedes the schema, whose defaults may differ between attempts. An input that only a schema can read has none yet. */
  toIdempotency(name: string, input: unknown, key: string | undefined): EncodedCall["idempotency"] {
    if (key === undefined) return undefined;
    checkName(key, "idempotencyKey");
    return { key, fingerprint: bestEffort(() => this.#fingerprintOf(name, input)) };
  }

  #fingerprintOf(name: string, input: unknown): string {
    const json = this.#json.copy(input);
    const text = this.#json.isJson ? JSON.stringify(json) : `~${encodeInput(input, true, this.maxBytes)}`;
    return createHash("sha256").update(`${name} ${text}`).digest("base64url").slice(0, 16);
  }

  /** A copy of an instance would lack the private fields that a schema may read. */
  copyIfPlain(input: unknown): unknown {
    const json = this.#json.copy(input);
    return this.#json.isJson ? json : (bestEffort(() => parseValue(encodeInput(input, true, this.maxBytes))) ?? input);
  }

  /** Returns what the command's schema says, if it has one. Throws if these rules cannot run the command. */
  validate(name: string, input: unknown, rules: MachineRules): SchemaResult | PromiseLike<SchemaResult> | undefined {
    const { version, commands, schemas, forbiddenCalls } = rules;
    if (!commands.has(name)) {
      const message =
        `machine ${this.#code.name} is still at version ${version}, which has no command ${name}. ` +
        `Version ${this.#code.newest.version} takes effect once all processes with older code have closed the machine, ` +
        "and after upgrade() if the upgrade is manual";
      throw new EngineError("UNSUPPORTED", message, { feature: name, server: `version ${version}` });
    }
    const forbiddenCall = forbiddenCalls.get(name);
    if (forbiddenCall !== undefined) throw nondeterminismError(this.#code.name, `command ${name}`, forbiddenCall);
    return schemas.get(name)?.["~standard"].validate(input);
  }

  /** Throws INVALID_VALUE. */
  outputOf(name: string, { value, issues }: SchemaResult): unknown {
    if (issues !== undefined) throw invalidValue(name, toValueIssues(issues), "input");
    return value;
  }

  /** Throws INVALID_ARGUMENT. */
  encode(call: EncodedCall, input: unknown, format: MachineFormat): void {
    const { name } = call;
    const json = this.#json.copy(input);
    const { isJson, characters: jsonCharacters } = this.#json;
    const max = this.maxBytes;
    const encoded = isJson || input === undefined ? undefined : blameArgument("input", () => encodeInput(input, format > 1, max));
    const idempotency = call.idempotency && {
      key: call.idempotency.key,
      fingerprint: (call.idempotency.fingerprint ??= this.#fingerprintOf(name, input)),
    };
    let command: LoggedCommand;
    if (isJson) command = idempotency === undefined ? [name, json] : [name, json, idempotency];
    else if (idempotency === undefined && input === undefined) command = [name];
    else command = [name, null, { ...idempotency, encoded: encoded ?? encodeInput(undefined, false, max) }];
    const extras = idempotency === undefined ? 0 : idempotency.key.length + idempotency.fingerprint.length;
    const characters = name.length + (encoded?.length ?? jsonCharacters) + extras + 8;
    const bytes = CHARACTER_BYTES_MAX * characters > max ? Buffer.byteLength(JSON.stringify(command)) : 0;
    if (bytes > max) throw invalidArgument("input", `${describeInputLimit(max)}, got ${bytes}`);
    call.command = command;
    call.characters = characters;
  }
}
