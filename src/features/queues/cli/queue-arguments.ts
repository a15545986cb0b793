/** What the commands of queues share. */
import type { Client } from "../../../client/client.ts";
import type { Queue } from "../api.ts";
import { messageOf } from "../../../errors.ts";
import { EncodedValue, jsonTextOf } from "../client/job-records.ts";
import { usageError } from "../../../cli/exit.ts";
import type { CommandLine } from "../../../cli/command.ts";
import { JsonText } from "../../../cli/json-text.ts";
import { JobQueue } from "../client/job-queue.ts";

/** Its payloads, results and progress are EncodedValues. */
export function queueOf(client: Client, line: CommandLine): Queue {
  return JobQueue.keepingJson(client.queue(line.positional("queue")));
}

export function formatJobTime(time: Date | undefined): string {
  return time?.toISOString() ?? "";
}

/** Returns a copy of a job or a schedule for formatJson(). */
export function toPrintable<T extends object>(record: T): T {
  const entries = Object.entries(record).map(([name, value]) => [
    name,
    value instanceof EncodedValue ? new JsonText(jsonTextOf(value)!) : value,
  ]);
  return Object.fromEntries(entries) as T;
}

function parseJson(text: string, what: string, reviver?: (key: string, value: unknown) => unknown): unknown {
  try {
    return JSON.parse(text, reviver);
  } catch (error) {
    throw usageError(`${what} must be valid JSON: ${messageOf(error)}`);
  }
}

/** Keeps the text, because JSON.parse() would round large integers. */
export function parsePayload(line: CommandLine, text: string = line.positional("json")): EncodedValue {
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
