/** What the commands of queues share. */
import type { Client } from "../../../client/client.ts";
import type { Queue } from "../api.ts";
import { messageOf } from "../../../errors.ts";
import { EncodedValue } from "../client/job-records.ts";
import { usageError } from "../../../cli/exit.ts";
import type { CommandLine } from "../../../cli/command.ts";

/** Maximum nesting of a job's value that is printed. JSON.stringify() overflows the stack at a few thousand levels. */
const PRINTED_JSON_DEPTH_MAX = 1_000;

export function queueOf(client: Client, line: CommandLine): Queue {
  return client.queue(line.positional("queue"));
}

export function formatJobTime(time: Date | undefined): string {
  return time?.toISOString() ?? "";
}

/** Returns a copy of a job or a schedule, with a placeholder for each value that is too deep to print. */
export function toPrintable<T extends object>(record: T): T {
  const entries = Object.entries(record).map(([name, value]) => [
    name,
    isDeeperThan(value, PRINTED_JSON_DEPTH_MAX) ? "(nested too deeply to show)" : value,
  ]);
  return Object.fromEntries(entries) as T;
}

function isDeeperThan(value: unknown, levels: number): boolean {
  if (typeof value !== "object" || value === null) return false;
  return levels === 0 || Object.values(value).some((member) => isDeeperThan(member, levels - 1));
}

function parseJson(text: string, what: string, reviver?: (key: string, value: unknown) => unknown): unknown {
  try {
    return JSON.parse(text, reviver);
  } catch (error) {
    throw usageError(`${what} must be valid JSON: ${messageOf(error)}`);
  }
}

/** Keeps the text, because JSON.parse() would round large integers. */
export function parsePayload(line: CommandLine): EncodedValue {
  const text = line.positional("json");
  parseJson(text, "the payload");
  return new EncodedValue(Buffer.from(text.trim()));
}

/** null stands for no limit. */
export function parseSettings(text: string): object {
  return parseJson(text, "the settings", (name, value) => {
    return (
      value ?? (/^(?:groupR|r)ateLimit$/.test(name) ? { max: Number.POSITIVE_INFINITY, windowMs: 1 } : Number.POSITIVE_INFINITY)
    );
  }) as object;
}
