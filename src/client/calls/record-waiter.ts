/**
 * Settles a feature's command. It holds no closure and rarely the command, because V8 grows the application's young generation
 * by what survives its collections, which is whatever pending calls keep alive.
 */
import { recordPermissions } from "../../core/kv/commands/command-permissions.ts";
import type { CommandSet, RecordCommand } from "../../core/kv/declarations/command-set.ts";
import type { ResultReader } from "../../core/kv/results/result.ts";
import { EngineError } from "../../errors.ts";
import { withDeniedKeys } from "./auth-errors.ts";
import type { WriteWaiter } from "./call-sender.ts";
import { withPrefixNames } from "./rejection-errors.ts";

export class RecordWaiter<Result, T> implements WriteWaiter {
  readonly #commandSet: CommandSet;
  readonly #prefix: Uint8Array;
  readonly #kind: string;
  /** Set if its permissions depend on more than its kind. */
  readonly #command: RecordCommand | undefined;
  readonly #read: (result: Result) => T;
  readonly #resolve: (value: T) => void;
  readonly #reject: (error: EngineError) => void;

  constructor(
    commandSet: CommandSet,
    prefix: Uint8Array,
    command: RecordCommand,
    read: (result: Result) => T,
    resolve: (value: T) => void,
    reject: (error: EngineError) => void,
  ) {
    this.#commandSet = commandSet;
    this.#prefix = prefix;
    this.#kind = command.kind;
    const isLinked = commandSet.declarationOf(command.kind).linkedPrefix?.(command) !== undefined;
    this.#command = isLinked || "lease" in command ? command : undefined;
    this.#read = read;
    this.#resolve = resolve;
    this.#reject = reject;
  }

  onResult(body: ResultReader): void {
    const result = this.#commandSet.declarationOf(this.#kind).result(body);
    if (result !== undefined) return this.#resolve(this.#read(result as Result));
    const details = { limit: "responseBytes", max: 0, retryAfterMs: 0 };
    const message = `the ${this.#commandSet.declaration.noun}'s result could not be returned`;
    throw new EngineError("OVERLOADED", message, details, { mayHaveApplied: true });
  }

  reject(error: EngineError): void {
    const command = this.#command ?? { kind: this.#kind };
    const named = withPrefixNames(error, [this.#prefix]);
    this.#reject(withDeniedKeys(named, () => recordPermissions(this.#commandSet, this.#prefix, command)));
  }
}
