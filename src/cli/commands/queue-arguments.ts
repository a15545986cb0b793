/** What the commands of queues share. */
import type { Client } from "../../client/client.ts";
import type { Queue } from "../../client/queue.ts";
import { messageOf } from "../../errors.ts";
import { EncodedValue } from "../../recipes/queues/job-records.ts";
import type { CommandLine } from "../command-line.ts";
import { usageError } from "../exit.ts";

export function queueOf(client: Client, line: CommandLine): Queue {
  return client.queue(line.positional("queue"));
}

export function formatTime(time: Date | undefined): string {
  return time?.toISOString() ?? "";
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
