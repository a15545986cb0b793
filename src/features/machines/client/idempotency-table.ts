/** The outcomes of the commands that had an idempotency key. It is replicated, so it changes only with the log. */
import { toStoredError } from "../../../client/supervision/error-serializer.ts";
import { invalidArgument } from "../../../errors.ts";
import { bestEffort } from "../../../host/best-effort.ts";
import { DAY_MS } from "../../../host/time/time-units.ts";
import { decodeGraph } from "./graph-decoder.ts";
import { encodeGraph } from "./graph-encoder.ts";
import type { ReplicaPosition } from "../format.ts";
import { isObjectValue, parseValue, stringifyValue } from "./machine-values.ts";
import { encodeRowLines } from "./row-lines.ts";

/** Replicated. */
const KEYS_MAX = 100_000;
/** The total length of the keys and their results. Replicated. */
const CHARACTERS_MAX = 16 << 20;
/** Errors weigh the same whatever their size, so this bounds their memory. */
const THROWN_CHARACTERS_MAX = 4 << 10;

/** `wasApplied` marks the error of a command that has succeeded, but whose result cannot be copied. */
export type MachineOutcome = { readonly isError: boolean; readonly value: unknown; readonly wasApplied?: true };

/** `value` is in the graph encoding if it ends with a newline, and otherwise in that of devalue. */
type Row = readonly [key: string, fingerprint: string, clockMs: number, isError: boolean, value: string];

/** In a snapshot. It evicts all rows but the last `keep`, or appends `rows`. */
export type IdempotencyLine = { readonly keep: number } | { readonly rows: readonly Row[] };

/** The text of an error can differ between runtimes, so it must not decide what is evicted. */
const weigh = ([key, , , isError, value]: Row): number => key.length + (isError ? 160 : value.length);

export class IdempotencyTable {
  /** The number of rows that this object has ever had. */
  added = 0;
  /** The age of the key that was last evicted for lack of space. Its reader resets it. */
  evictedAgeMs: number | undefined;
  readonly #byKey = new Map<string, Row>();
  /** In the order of the log. Those before `#first` have been evicted. */
  #rows: (Row | undefined)[] = [];
  #first = 0;
  #characters = 0;

  load(line: IdempotencyLine): void {
    if ("rows" in line) for (const row of line.rows) this.#append(row);
    else while (this.#byKey.size > line.keep) this.#evict();
  }

  /** Returns the lines that lead to the current table from that which had `addedBefore` rows added. */
  capture(addedBefore = 0): Iterable<string> {
    const count = Math.min(this.#byKey.size, this.added - addedBefore);
    return encodeLines(this.#byKey.size - count, this.#rows.slice(this.#rows.length - count) as Row[]);
  }

  encodeFormat1(): string {
    return JSON.stringify(this.#rows.slice(this.#first));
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
    if (text.endsWith("\n")) return { isError, value: decodeGraph(text) };
    const value = parseValue(text);
    return { isError, value: isError ? Object.assign(new Error("command failed"), value) : value };
  }

  /** Returns the outcome for the first call. Its result is the stored one, so that it equals that of a repetition. */
  add(key: string, fingerprint: string, position: ReplicaPosition, outcome: MachineOutcome): MachineOutcome {
    const { isError, value } = outcome;
    const { format, clockMs } = position;
    const thrownText = format > 1 && isError && !Error.isError(value) ? encodeThrown(value) : undefined;
    const isGraph = thrownText !== undefined || (format > 1 && !isError && isObjectValue(value));
    let text: string;
    try {
      text = thrownText ?? (isGraph ? encodeGraph(value) : stringifyValue(isError ? toStoredError(value) : value));
    } catch (cause) {
      const error = new Error("the command was applied, but its result is not plain data and was not kept", { cause });
      return this.add(key, fingerprint, position, { isError: true, value: error, wasApplied: true });
    }
    this.#append([key, fingerprint, clockMs, isError, text]);
    while (this.#byKey.size > KEYS_MAX || (this.#characters > CHARACTERS_MAX && this.#byKey.size > 1))
      this.evictedAgeMs = clockMs - this.#evict()[2];
    return isGraph ? { isError, value: decodeGraph(text) } : outcome;
  }

  expire(clockMs: number): void {
    while (this.#byKey.size > 0 && this.#rows[this.#first]![2] <= clockMs - DAY_MS) this.#evict();
  }

  #append(row: Row): void {
    this.#byKey.set(row[0], row);
    this.#rows.push(row);
    this.#characters += weigh(row);
    this.added++;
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

/** Returns undefined for a value that must be kept as an error, because it is not plain data or is too large. */
function encodeThrown(value: unknown): string | undefined {
  const text = bestEffort(() => encodeGraph(value));
  return text !== undefined && text.length <= THROWN_CHARACTERS_MAX ? text : undefined;
}

function* encodeLines(keep: number, rows: readonly Row[]): Generator<string, void> {
  yield `${JSON.stringify({ keep })}\n`;
  yield* encodeRowLines(rows, weigh, (part) => ({ rows: part }));
}
