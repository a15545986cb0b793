/** The calls that show and control queues. Jobs have no index, so a search is a scan that is bounded per call. */
import { createHash } from "node:crypto";
import type { PageOptions } from "../../../client/common-types.ts";
import type { JobInfo, JobState, Queue } from "../api.ts";
import { describeStoredError } from "../../../client/stored-error.ts";
import { checkChoice } from "../../../client/validation.ts";
import { EngineError, messageOf, invalidArgument } from "../../../errors.ts";
import { encodeText } from "../../../host/text.ts";
import {
  encodeBase64,
  staleViewError,
  type CallParams,
  type DashboardHandlers,
  type HandlerContext,
  type DashboardFeature,
} from "../../../dashboard/calls/handler.ts";
import { NAME_LENGTH_MAX } from "../../../client/limits.ts";
import { DASHBOARD_PAGE_ROWS, DASHBOARD_EXCERPT_BYTES } from "../../../dashboard/limits.ts";
import type { QueueReads, JobSummary, FailureKind, QueueWrites, QueueName, JobScan, JobFilter, JobAction } from "./protocol.ts";
import { JobQueue } from "../client/job-queue.ts";
import { EncodedValue, decodeValue, jsonTextOf } from "../client/job-codec.ts";
import { bestEffort } from "../../../host/best-effort.ts";

/** Jobs in one page, and in the preview of a bulk action. A search stops once it has at least as many. */
export const DASHBOARD_PAGE_JOBS = 20;
/** Pages of DASHBOARD_PAGE_ROWS jobs that one call examines. That covers the failed jobs that a queue retains by default. */
export const DASHBOARD_SCAN_PAGES_MAX = 50;
/** Characters of an error by which failures are grouped. */
const DASHBOARD_ERROR_PATTERN_LENGTH_MAX = 200;
/** A multiple of three, so that fingerprints can be concatenated in base64. */
const FINGERPRINT_BYTES = 12;

const reads: DashboardHandlers<QueueReads> = {
  queues: (_params, { client, signal }) => client.inspect.listQueues({ limit: DASHBOARD_PAGE_ROWS, signal }),

  async queue(params, context) {
    const queue = queueOf(params, context);
    const { signal } = context;
    const prefix = params.text("namespace") + queue.prefix;
    return { prefix, counts: await queue.getCounts({ signal }), settings: await queue.getSettings({ signal }) };
  },

  activity: (params, context) => queueOf(params, context).getActivity({ signal: context.signal }),

  async jobs(params, context) {
    const queue = queueOf(params, context);
    const { state, text, isMatch, isFiltered } = readFilter(params);
    const jobs: JobSummary[] = [];
    const options = { ...pageOf(params, context), state, ...(!isFiltered && { limit: DASHBOARD_PAGE_JOBS }) };
    const scan = await scanJobs(queue, options, (page) => {
      jobs.push(...page.filter(isMatch).map(toJobSummary));
      return !isFiltered || jobs.length >= DASHBOARD_PAGE_JOBS;
    });
    const exact = text && text.length <= NAME_LENGTH_MAX ? await queue.get(text, { signal: context.signal }) : undefined;
    return { ...scan, jobs, exact: exact && toJobSummary(exact) };
  },

  async job(params, context) {
    const found = await JobQueue.inspectJob(queueOf(params, context), params.text("id"), { signal: context.signal });
    if (found === undefined) return { job: undefined };
    const { job, inspection } = found;
    const fingerprint = fingerprintOf(job);
    const encode = (value: unknown): string => encodeBase64(encodeText(toJson(value)));
    const isKnown = fingerprint === params.optional("text", "fingerprint");
    const values = isKnown ? undefined : { data: encode(job.data), result: encode(job.result) };
    return {
      job: { ...toJobSummary(job), ...inspection, progress: toJson(job.progress), errors: job.errors, fingerprint, values },
    };
  },

  async failures(params, context) {
    const kinds = new Map<string, FailureKind>();
    let more = false;
    const scan = await scanJobs(queueOf(params, context), { ...pageOf(params, context), state: "failed" }, (page) => {
      for (const job of page) {
        const pattern = errorPatternOf(job);
        const kind = kinds.get(pattern);
        if (kind !== undefined) Object.assign(kind, { count: kind.count + 1, firstAt: job.finishedAt });
        else if (kinds.size === DASHBOARD_PAGE_ROWS) more = true;
        else kinds.set(pattern, { pattern, count: 1, firstAt: job.finishedAt, latest: toJobSummary(job) });
      }
      return false;
    });
    return { ...scan, groups: [...kinds.values()].toSorted((a, b) => b.count - a.count), more };
  },

  async previewJobs(params, context) {
    const { state, isMatch } = readFilter(params);
    const sample: JobSummary[] = [];
    const fingerprints: string[] = [];
    const scan = await scanJobs(queueOf(params, context), { ...pageOf(params, context), state }, (page) => {
      for (const job of page.filter(isMatch))
        if (fingerprints.push(fingerprintOf(job)) <= DASHBOARD_PAGE_JOBS) sample.push(toJobSummary(job));
      return false;
    });
    return { ...scan, count: fingerprints.length, sample, selection: fingerprints.join("") };
  },

  groups: (params, context) => queueOf(params, context).listGroups(pageOf(params, context)),

  workers: (params, context) => queueOf(params, context).listWorkers(pageOf(params, context)),

  async jobSchedules(params, context) {
    const queue = queueOf(params, context);
    const { schedules, cursor } = await JobQueue.inspectSchedules(queue, pageOf(params, context));
    const declared = await JobQueue.declaredNamesOf(queue, { signal: context.signal });
    return {
      schedules: schedules.map((each) => ({
        ...each,
        data: toExcerpt(toJson(each.data)),
        isDeclared: !each.isBullmq && declared.has(each.name),
      })),
      cursor,
    };
  },
};

const writes: DashboardHandlers<QueueWrites> = {
  pauseQueue: (params, context) =>
    queueOf(params, context)[params.flag("isPaused") ? "pause" : "resume"]({ signal: context.signal }),

  pauseGroup(params, context) {
    const queue = queueOf(params, context);
    const { signal } = context;
    const group = params.text("group");
    const forMs = params.optional("number", "forMs");
    return forMs === 0 ? queue.resumeGroup(group, { signal }) : queue.pauseGroup(group, { forMs, signal });
  },

  setLimits(params, context) {
    const queue = queueOf(params, context);
    const { signal } = context;
    const group = params.optional("text", "group");
    const concurrency = params.optional("number", "concurrency");
    const max = params.optional("number", "max");
    const rateLimit = max === undefined ? undefined : { max, windowMs: params.number("windowMs") };
    if (group !== undefined) return queue.configureGroup(group, { concurrency, rateLimit }, { signal });
    const noRateLimit = { max: Infinity, windowMs: 1_000 };
    return queue.configure({ globalConcurrency: concurrency ?? Infinity, rateLimit: rateLimit ?? noRateLimit }, { signal });
  },

  runJobSchedule: (params, context) => queueOf(params, context).runSchedule(params.text("schedule"), { signal: context.signal }),

  pauseJobSchedule(params, context) {
    const method = params.flag("isPaused") ? "pauseSchedule" : "resumeSchedule";
    return queueOf(params, context)[method](params.text("schedule"), { signal: context.signal });
  },

  async removeJobSchedule(params, context) {
    if (!(await queueOf(params, context).removeSchedule(params.text("schedule"), { signal: context.signal })))
      throw staleViewError("the schedule has already been removed");
  },

  async changeJob(params, context) {
    const queue = queueOf(params, context);
    const action = readAction(params);
    const { signal } = context;
    const job = await queue.get(params.text("id"), { signal });
    const isUnchanged = job !== undefined && fingerprintOf(job) === params.text("fingerprint");
    const data = action === "retry" ? readPayload(params) : undefined;
    if (!isUnchanged || !(await (data ? queue.retry(job.id, { data, signal }) : applyAction(queue, action, job, signal))))
      throw staleViewError("the job has changed since you saw it, so nothing was done");
  },

  /** Scans again instead of keeping the preview, so that any member can serve either call. */
  async changeJobs(params, context) {
    const queue = queueOf(params, context);
    const action = readAction(params);
    const state = params.text("state") as JobState;
    const selection = Buffer.from(params.base64("selection"));
    const maxBytes = FINGERPRINT_BYTES * DASHBOARD_SCAN_PAGES_MAX * DASHBOARD_PAGE_ROWS;
    const selected = new Set<string>();
    for (let at = 0; at < Math.min(selection.length, maxBytes); at += FINGERPRINT_BYTES)
      selected.add(selection.toString("base64", at, at + FINGERPRINT_BYTES));
    const ids: string[] = [];
    // Jobs that have arrived since the preview come first, so this scan may have to go further.
    const options = { ...pageOf(params, context), state, maxPages: 2 * DASHBOARD_SCAN_PAGES_MAX };
    await scanJobs(queue, options, (page) => {
      for (const job of page) if (selected.delete(fingerprintOf(job))) ids.push(job.id);
      return selected.size === 0;
    });
    // Oldest first, so that retried jobs keep their order.
    ids.reverse();
    let changed = 0;
    while (ids.length > 0) {
      const batch = ids.splice(0, DASHBOARD_PAGE_ROWS).map((id) => applyAction(queue, action, { id, state }, context.signal));
      const outcomes = await Promise.allSettled(batch);
      changed += outcomes.filter((outcome) => outcome.status === "fulfilled" && outcome.value).length;
      for (const outcome of outcomes) {
        // A job that has become active or has been superseded is skipped.
        if (outcome.status === "fulfilled" || EngineError.is(outcome.reason, "REJECTED")) continue;
        if (changed === 0) throw outcome.reason;
        return { changed, error: messageOf(outcome.reason) };
      }
    }
    return { changed };
  },
};

export const QUEUE_DASHBOARD: DashboardFeature<QueueReads, QueueWrites> = {
  reads,
  writes,
  bulkCalls: ["jobs", "failures", "previewJobs", "changeJobs"],
};

function queueOf(params: CallParams<keyof QueueName>, { client }: HandlerContext): Queue {
  const namespace = params.text("namespace");
  return JobQueue.keepingJson((namespace === "" ? client : client.namespace(namespace)).queue(params.text("name")));
}

function pageOf(params: CallParams<"cursor">, { signal }: HandlerContext): PageOptions {
  return { cursor: params.optional("text", "cursor"), limit: DASHBOARD_PAGE_ROWS, signal };
}

/** Visits pages of jobs, newest first, until `visit` returns true. Only one page is in memory at a time. */
async function scanJobs(
  queue: Queue,
  scan: PageOptions & { state: JobState | undefined; maxPages?: number },
  visit: (page: readonly JobInfo[]) => boolean,
): Promise<JobScan> {
  const { maxPages = DASHBOARD_SCAN_PAGES_MAX, ...options } = scan;
  let examined = 0;
  let cursor = options.cursor;
  for (let pages = 0; pages < maxPages; pages++) {
    const page = await queue.list({ ...options, order: "newest", cursor });
    examined += page.jobs.length;
    cursor = page.cursor;
    if (visit(page.jobs) || cursor === undefined) break;
  }
  return { examined, cursor };
}

function readFilter(params: CallParams<keyof JobFilter>) {
  const [text, group, error] = (["text", "group", "error"] as const).map((name) => params.optional("text", name));
  const needle = text?.toLowerCase();
  const isMatch = (job: JobInfo): boolean =>
    (group === undefined || job.group === group) &&
    (error === undefined || errorPatternOf(job) === error) &&
    (needle === undefined ||
      [job.id, job.name, job.key, job.group, ...spellingsOf(job.data), ...job.errors.map(describeStoredError)].some((each) =>
        each?.toLowerCase().includes(needle),
      ));
  const state = params.optional("text", "state") as JobState | undefined;
  return { state, text, isMatch, isFiltered: (text ?? group ?? error) !== undefined };
}

function readAction(params: CallParams<"action">): JobAction {
  const action = params.text("action") as JobAction;
  checkChoice(action, "action", ["retry", "promote", "cancel", "remove"]);
  return action;
}

function readPayload(params: CallParams<"data">): EncodedValue | undefined {
  const bytes = params.optional("base64", "data");
  if (bytes !== undefined && decodeValue(bytes)?.value === undefined) throw invalidArgument("payload", "must be valid JSON");
  return bytes && new EncodedValue(bytes);
}

function applyAction(queue: Queue, action: JobAction, job: Pick<JobInfo, "id" | "state">, signal: AbortSignal): Promise<boolean> {
  const state = job.state as Exclude<JobState, "active">;
  return action === "remove" ? queue.remove(job.id, { state, signal }) : queue[action](job.id, { signal });
}

/** Returns the last error, with "*" for the job's ID and for each word that has a digit or is an email address. */
function errorPatternOf({ id, errors }: JobInfo): string {
  return describeStoredError(errors.at(-1))
    .replaceAll(/[\w@]+(?:[.:+-][\w@]+)*/g, (word) => (word === id || /[\d@]/.test(word) ? "*" : word))
    .slice(0, DASHBOARD_ERROR_PATTERN_LENGTH_MAX)
    .toWellFormed();
}

/** An ID can be reused, and a debounced job's payload replaced. */
function fingerprintOf({ id, addedAt, finishedAt, data }: JobInfo): string {
  const hash = createHash("sha256").update(JSON.stringify([id, addedAt, finishedAt]));
  return hash.update(toJson(data)).digest().toString("base64", 0, FINGERPRINT_BYTES);
}

function toJobSummary({ data, result: _result, progress, errors, ...job }: JobInfo): JobSummary {
  const parsed = Object(JSON.parse(jsonTextOf(progress) ?? "{}")) as Record<string, unknown>;
  const { percent, done = percent, total = percent === undefined ? 0 : 100 } = parsed;
  const isMeasured = typeof done === "number" && typeof total === "number" && total > 0;
  return {
    ...job,
    data: toExcerpt(toJson(data)),
    progress: toExcerpt(toJson(progress)),
    fraction: isMeasured ? Math.max(0, Math.min(1, done / total)) : undefined,
    error: toExcerpt(describeStoredError(errors.at(-1))),
  };
}

function toJson(value: unknown): string {
  return jsonTextOf(value) ?? "";
}

/** Other languages may escape what the user types, such as accents, so a search also tries the payload as Node.js writes it. */
function spellingsOf(value: unknown): (string | undefined)[] {
  const json = toJson(value);
  // JSON.parse() accepts deeper nesting than JSON.stringify() does.
  return /[\\\s]/.test(json) ? [json, bestEffort(() => JSON.stringify(JSON.parse(json)))] : [json];
}

function toExcerpt(text: string): string {
  return text.length > DASHBOARD_EXCERPT_BYTES ? `${text.slice(0, DASHBOARD_EXCERPT_BYTES)}...` : text;
}
