/** What the commands of queues share. */
import type { Client } from "../../../client/client.ts";
import type { Queue } from "../api.ts";
import { EncodedValue, jsonTextOf } from "../client/job-codec.ts";
import { blameUsage } from "../../../cli/exit.ts";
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

/** Keeps the text, because JSON.parse() would round large integers. */
export function parsePayload(line: CommandLine, text: string = line.positional("json")): EncodedValue {
  blameUsage("the payload must be valid JSON", (): unknown => JSON.parse(text));
  return new EncodedValue(Buffer.from(text.trim()));
}

/** null stands for no limit. */
export function parseSettings(text: string): object {
  const revive = (name: string, value: unknown): unknown =>
    value ?? (/^(?:groupR|r)ateLimit$/.test(name) ? { max: Number.POSITIVE_INFINITY, windowMs: 1 } : Number.POSITIVE_INFINITY);
  return blameUsage("the settings must be valid JSON", () => JSON.parse(text, revive) as object);
}
