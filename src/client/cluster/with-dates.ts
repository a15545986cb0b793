import { dateOf } from "../../host/clock.ts";
import type { Encoded } from "../../protocol/diagnostics-messages.ts";

/** Converts a message to its public form, in which each number `xAtMs` is a Date `xAt`. */
export function withDates<T>(message: NoInfer<Encoded<T>>): T {
  if (typeof message !== "object" || message === null) return message as T;
  if (Array.isArray(message)) return message.map(withDates<unknown>) as T;
  const fields = Object.entries(message).map(([name, value]: [string, unknown]) =>
    name.endsWith("AtMs")
      ? [name.slice(0, -"Ms".length), typeof value === "number" ? dateOf(value) : undefined]
      : [name, withDates<unknown>(value)],
  );
  return Object.fromEntries(fields) as T;
}
