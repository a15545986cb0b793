/** What the commands of queues share. */
import type { Client } from "../../client/client.ts";
import type { Queue } from "../../client/queue.ts";
import { messageOf } from "../../errors.ts";
import type { CommandLine } from "../command-line.ts";
import { usageError } from "../exit.ts";

export function queueOf(client: Client, line: CommandLine): Queue {
  return client.queue(line.positional("queue"));
}

export function formatTime(time: Date | undefined): string {
  return time?.toISOString() ?? "";
}

export function parseJson(text: string, what: string, reviver?: (key: string, value: unknown) => unknown): unknown {
  try {
    return JSON.parse(text, reviver);
  } catch (error) {
    throw usageError(`${what} must be valid JSON: ${messageOf(error)}`);
  }
}

/** null stands for Infinity. */
export function parseSettings(text: string): object {
  return parseJson(text, "the settings", (_, value) => value ?? Number.POSITIVE_INFINITY) as object;
}
