/** Converts thrown values to StoredErrors of bounded size. */
import { inspect } from "node:util";
import { serializeError } from "serialize-error";
import { truncate, type StoredError } from "../stored-error.ts";
import { bestEffort } from "../../host/best-effort.ts";

/**
 * Limits on a stored error, including its nested errors, which keep it near a kilobyte. `maxLabelLength` is for names and codes.
 */
const STORED_ERROR = { maxDepth: 6, maxErrors: 8, maxCharacters: 1_000, maxLabelLength: 64, maxStackLength: 2_000 };

/** What remains of the limits for one error and all that are nested in it. */
interface Budget {
  errors: number;
  characters: number;
}

/** Accepts any value, and never throws. */
export function toStoredError(thrown: unknown): StoredError {
  try {
    if (typeof thrown !== "object" || thrown === null) return parseStoredError(thrown);
    const fields = serializeError(withSuppressedErrors(thrown), { maxDepth: STORED_ERROR.maxDepth, useToJSON: false });
    // A Map or a Response has no fields. Custom inspection is off, because it would print a Response's cookies.
    return parseStoredError(Object.keys(fields).length > 0 ? fields : inspect(thrown, { depth: 0, customInspect: false }));
  } catch {
    return { name: "Error", message: "the thrown value cannot be serialized" };
  }
}

/**
 * `using` throws a SuppressedError if both a block and its disposal fail. serializeError() would drop both
 * nested errors, so list them in `errors`.
 */
function withSuppressedErrors(thrown: object): object {
  const { name, message, error, suppressed } = thrown as Record<string, unknown>;
  return name === "SuppressedError" ? { name, message, errors: [error, suppressed] } : thrown;
}

/** Applies the same limits to a value that was read from the store, where a user can have written anything. */
export function parseStoredError(value: unknown): StoredError {
  return select(value, { errors: STORED_ERROR.maxErrors, characters: STORED_ERROR.maxCharacters });
}

function select(value: unknown, budget: Budget): StoredError {
  budget.errors--;
  const fields = (typeof value === "object" && value !== null ? value : { message: String(value) }) as Record<string, unknown>;
  const toLabel = (text: unknown): string | undefined =>
    typeof text === "string" && text !== "" ? truncate(text, STORED_ERROR.maxLabelLength) : undefined;
  const name = toLabel(fields["name"]) ?? "Error";
  const code = Number.isFinite(fields["code"]) ? (fields["code"] as number) : toLabel(fields["code"]);
  const text = typeof fields["message"] === "string" ? fields["message"] : describeFields(fields);
  // A long message leaves half of the budget to its causes.
  const maxLength = Math.max(STORED_ERROR.maxLabelLength, Math.floor(budget.characters / 2));
  budget.characters -= Math.min(text.length, maxLength);
  const cause = fields["cause"] === undefined || budget.errors === 0 ? undefined : select(fields["cause"], budget);
  const errors: StoredError[] = [];
  const allErrors: readonly unknown[] = Array.isArray(fields["errors"]) ? fields["errors"] : [];
  for (const nested of allErrors) {
    if (budget.errors === 0) break;
    errors.push(select(nested, budget));
  }
  const isPartial = errors.length < allErrors.length || (cause === undefined && fields["cause"] !== undefined);
  return {
    name,
    message: truncate(text || (toLabel((errors[0] ?? cause)?.message) ?? name), maxLength, isPartial),
    ...(code === undefined ? {} : { code }),
    ...(cause === undefined ? {} : { cause }),
    ...(errors.length === 0 ? {} : { errors }),
  };
}

/** An object without a message has only its fields to show, as in `{ status: 402, error: { type: "declined" } }`. */
function describeFields(fields: object): string {
  return inspect(fields, { depth: 1, breakLength: Number.POSITIVE_INFINITY });
}

/** Returns the start of a thrown value's stack trace, if it has one. Never throws. */
export function stackOf(thrown: unknown): string | undefined {
  const stack = bestEffort(() => (thrown as Error).stack);
  return typeof stack === "string" ? truncate(stack, STORED_ERROR.maxStackLength) : undefined;
}
