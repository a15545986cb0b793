/** The outcomes of the commands that had an idempotency key. It is replicated, so it changes only with the log. */
import { toStoredError } from "../../../client/supervision/error-serializer.ts";
import { invalidArgument } from "../../../errors.ts";
import { encodeJson } from "../../../host/text.ts";
import { DAY_MS } from "../../../host/time/time-units.ts";
import { parseValue, stringifyValue, textOfBytes } from "./machine-values.ts";

/** Replicated. */
const KEYS_MAX = 100_000;
/** The total length of the keys and their results. Replicated. */
const CHARACTERS_MAX = 16 << 20;

/** `wasApplied` marks the error of a command that has succeeded, but whose result cannot be copied. */
export type MachineOutcome = { readonly isError: boolean; readonly value: unknown; readonly wasApplied?: true };

/** `value` is encoded. */
type Row = readonly [key: string, fingerprint: string, atMs: number, isError: boolean, value: string];

/** The text of an error can differ between runtimes, so it must not decide what is evicted. */
const weigh = ([key, , , isError, value]: Row): number => key.length + (isError ? 160 : value.length);

export class IdempotencyTable {
  readonly #byKey = new Map<string, Row>();
  /** In the order of the log. Those before `#first` have been evicted. */
  #rows: (Row | undefined)[] = [];
  #first = 0;
  #characters = 0;
  /** The age of the key that was last evicted for lack of space. Its reader resets it. */
  evictedAgeMs: number | undefined;

  constructor(encoded: Uint8Array) {
    if (encoded.length > 0) for (const row of JSON.parse(textOfBytes(encoded)) as Row[]) this.#append(row);
  }

  encode(): Uint8Array {
    return encodeJson(this.#rows.slice(this.#first));
  }

  /** Returns what a command with this key must return instead of running, if anything. */
  find(key: string, fingerprint: string): MachineOutcome | undefined {
    const row = this.#byKey.get(key);
    if (row === undefined) return undefined;
    const [, firstFingerprint, , isError, text] = row;
    if (fingerprint !== firstFingerprint) {
      const reason = `${JSON.stringify(key)} was already used with another command or input; use a new key for a new request`;
      return { isError: true, value: invalidArgument("idempotencyKey", reason) };
    }
    const value = parseValue(text);
    return { isError, value: isError ? Object.assign(new Error("command failed"), value) : value };
  }

  add(key: string, fingerprint: string, atMs: number, { isError, value }: MachineOutcome): void {
    let text: string;
    try {
      text = stringifyValue(isError ? toStoredError(value) : value);
    } catch (cause) {
      const error = new Error("the command was applied, but its result is not plain data and was not kept", { cause });
      return this.add(key, fingerprint, atMs, { isError: true, value: error });
    }
    this.#append([key, fingerprint, atMs, isError, text]);
    while (this.#byKey.size > KEYS_MAX || (this.#characters > CHARACTERS_MAX && this.#byKey.size > 1))
      this.evictedAgeMs = atMs - this.#evict()[2];
  }

  expire(nowMs: number): void {
    while (this.#byKey.size > 0 && this.#rows[this.#first]![2] <= nowMs - DAY_MS) this.#evict();
  }

  #append(row: Row): void {
    this.#byKey.set(row[0], row);
    this.#rows.push(row);
    this.#characters += weigh(row);
  }

  #evict(): Row {
    const row = this.#rows[this.#first]!;
    this.#rows[this.#first++] = undefined;
    this.#byKey.delete(row[0]);
    this.#characters -= weigh(row);
    if (this.#first > this.#byKey.size) [this.#rows, this.#first] = [this.#rows.slice(this.#first), 0];
    return row;
  }
}
