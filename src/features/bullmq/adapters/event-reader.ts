/** Reads a queue's events for QueueEvents, in the shape of a Redis stream. An event's ID is its position. */
import { EngineError } from "../../../errors.ts";
import type { Cancellation } from "../../../host/async/cancellation.ts";
import { decodeId, decodeValue } from "../../queues/client/job-codec.ts";
import type { EventPosition, QueueEvent } from "../../queues/state/reads/queue-events.ts";
import type { AwaitedJobs } from "./awaited-jobs.ts";
import { expand } from "./long-names.ts";
import { CANCELED_REASON, nameOf, reasonOf, textOf } from "./job-json.ts";
import { stateOfList } from "./job-ranges.ts";
import type { QueueClient } from "./queue-client.ts";

type StreamEntry = [id: string, fields: string[]];

export class EventReader {
  readonly #awaited: AwaitedJobs;
  readonly #onGap: (error: Error) => void;
  /** The ID with which BullMQ is expected to continue, and the position that stands for, which also advances without events. */
  #cursor: { readonly id: string; readonly position: EventPosition } | undefined;

  constructor(awaited: AwaitedJobs, onGap: (error: Error) => void) {
    this.#awaited = awaited;
    this.#onGap = onGap;
  }

  /** Fixes what "$" means, so that no event between now and the first read is missed. */
  async start(queue: QueueClient): Promise<void> {
    this.#cursor = { id: "$", position: (await queue.calls.readEvents(undefined, {})).position };
  }

  async read(queue: QueueClient, id: string, waitMs: number, stop: Cancellation): Promise<StreamEntry[]> {
    if (id === "$" && this.#cursor?.id !== id) {
      await this.start(queue);
      this.#awaited.onGap();
    }
    const after = this.#cursor?.id === id ? this.#cursor.position : parsePosition(id);
    const isRecovered = await stop.race(this.#awaited.recover(queue, after));
    const page = await queue.poll((options) => queue.calls.readEvents(after, options), isRecovered ? waitMs : 0, stop);
    const jobs = page.events.map((event) => ({ id: decodeId(event.id) }));
    await queue.expandIds(jobs);
    this.#awaited.expandIds(jobs);
    const entries = page.events.map((event, at): StreamEntry => [event.position.join("-"), toFields(event, jobs[at]!.id)]);
    if (page.hasGap) this.#awaited.onGap();
    this.#cursor = { id: entries.at(-1)?.[0] ?? id, position: page.position };
    // Whoever starts at 0 asks for what is left.
    if (page.hasGap && after[0] > 0) {
      const message = `QueueEvents may have missed events of queue ${queue.context.name}`;
      const advice = "it fell behind, or the member restarted; read the jobs' states instead";
      this.#onGap(new EngineError("COMPACTED", `${message}: ${advice}`, { compactRevision: 0 }));
    }
    return entries;
  }
}

function parsePosition(id: string): EventPosition {
  const [index = 0, serial = 0] = /^\d{1,15}(-\d{1,15})?$/.test(id) ? id.split("-").map(Number) : [];
  return [index, serial];
}

function toFields(event: QueueEvent, jobId: string): string[] {
  const { kind, from, number, value } = event;
  if (kind === "published") {
    const fields = decodeValue(value)?.value;
    return Array.isArray(fields) ? fields.map(String) : [];
  }
  if (kind === "drained") return ["event", kind];
  const state = from === undefined || kind === "delayed" ? undefined : stateOfList(from, kind === "removed" ? number : 0);
  const previous = state === undefined ? [] : ["prev", kind === "removed" && state === "waiting" ? "wait" : state];
  return ["event", kind, "jobId", jobId, ...detailsOf(event), ...previous];
}

function detailsOf({ kind, number, value }: QueueEvent): string[] {
  switch (kind) {
    case "added":
      return ["name", nameOf(value)];
    case "delayed":
      return ["delay", String(number)];
    case "progress":
      return ["data", toJsonText(value)];
    case "completed":
      return ["returnvalue", toJsonText(value)];
    case "failed":
      return ["failedReason", reasonOf(value) ?? CANCELED_REASON];
    case "retries-exhausted":
      return ["attemptsMade", String(number)];
    case "deduplicated":
      return [
        "deduplicationId",
        expand(decodeId(value.subarray(0, number))),
        "deduplicatedJobId",
        expand(decodeId(value.subarray(number))),
      ];
    default:
      return [];
  }
}

/** QueueEvents stops if it cannot parse a value, and whoever may write to the queue can store anything. */
function toJsonText(bytes: Uint8Array): string {
  return (decodeValue(bytes) && textOf(bytes)) ?? "null";
}
