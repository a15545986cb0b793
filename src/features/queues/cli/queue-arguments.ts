/** What the commands of queues share. */
import type { Client } from "../../../client/client.ts";
import type { Queue } from "../api.ts";
import { EncodedValue, jsonTextOf } from "../client/job-codec.ts";
import { blameUsage, negativeError } from "../../../cli/exit.ts";
import type { CommandLine } from "../../../cli/command.ts";
import { JsonText } from "../../../cli/json-text.ts";
import { JobQueue } from "../client/job-queue.ts";

/** The argument may include a namespace, as in "db2/mail". The queue's payloads, results and progress are EncodedValues. */
export function queueOf(client: Client, line: CommandLine): Queue {
  const path = line.positional("queue");
  const start = path.lastIndexOf("/") + 1;
  return JobQueue.keepingJson((start === 0 ? client : client.namespace(path.slice(0, start))).queue(path.slice(start)));
}

/** Like queueOf(), but fails if only another namespace has such a queue. An unused queue would look like an empty one. */
export async function findQueue(client: Client, line: CommandLine): Promise<Queue> {
  const queue = queueOf(client, line);
  // This only improves an error, and the command itself reports a missing permission or an outage.
  const page = await client.inspect.listQueues().catch(() => undefined);
  if (page === undefined || page.cursor !== undefined || page.isIncomplete) return queue;
  const path = line.positional("queue");
  const namesakes = page.queues.filter(({ name }) => name === queue.name);
  if (namesakes.length === 0 || namesakes.some(({ namespace, name }) => namespace + name === path)) return queue;
  const namespace = (line.text("namespace") ?? "") + namesakes[0]!.namespace;
  const advice = namespace === "" ? "without a namespace" : `with --namespace ${JSON.stringify(namespace)}`;
  throw negativeError(`queue ${JSON.stringify(path)} not found; there is a queue ${JSON.stringify(queue.name)} ${advice}`);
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
