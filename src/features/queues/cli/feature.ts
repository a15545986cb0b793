/** Commands that inspect and administer job queues. */
import { describeStoredError } from "../../../client/stored-error.ts";
import type { JobInfo, JobState } from "../api.ts";
import { choiceOption, parseInteger, type CommandLine, type CliCommand, type FeatureCli } from "../../../cli/command.ts";
import { parseDurationMs } from "../../../options/setting-values.ts";
import { ExitError, usageError, negativeError } from "../../../cli/exit.ts";
import { escapeControlChars, formatRows, formatNameInNamespace, formatColumns, formatCountOf } from "../../../cli/output.ts";
import { PAGE_OPTIONS, pageOf, pageResult } from "../../../cli/paging.ts";
import { findQueue, parsePayload, parseSettings, queueOf, toPrintable, formatJobTime } from "./queue-arguments.ts";
import { workCommand } from "./queue-work.ts";
import { namespacedCommand } from "../../../cli/client.ts";
import { JOB_STATES } from "../client/queue-pages.ts";
import { formatJson } from "../../../cli/json-text.ts";
import { jobScheduleCommands } from "./queue-schedules.ts";
import { groupCommands } from "./queue-groups.ts";
import { JobQueue } from "../client/job-queue.ts";
import type { JobLocation, JobInspection } from "../client/job-inspection.ts";
import { QUEUE_ATTEMPTS_DEFAULT } from "../limits.ts";

function notFound(what: string, line: CommandLine): ExitError {
  return negativeError(`${what} ${JSON.stringify(line.positional("id"))} not found`);
}

const list = namespacedCommand("queue list [queue]")
  .description("Show the number of jobs in each state, for QUEUE or for all queues.")
  .addOptions(PAGE_OPTIONS)
  .runs(async (client, line, signal) => {
    const only = line.optionalPositional("queue");
    const json =
      only === undefined
        ? await client.inspect.listQueues(pageOf(line, signal))
        : { queues: [{ name: only, namespace: "", ...(await (await findQueue(client, line)).getCounts()) }], cursor: undefined };
    const rows = json.queues.map((queue) => [
      formatNameInNamespace(queue),
      ...JOB_STATES.map((state) => queue[state]),
      queue.workers,
      queue.isPaused ? "yes" : "no",
    ]);
    const header = ["QUEUE", ...JOB_STATES.map((state) => state.toUpperCase()), "WORKERS", "PAUSED"];
    return pageResult(json, formatRows([header, ...rows]));
  });

const jobs = namespacedCommand("queue list-jobs <queue> [state]")
  .description("List the jobs of QUEUE, or only those in STATE: waiting, delayed, active, completed, failed or canceled.")
  .addOption(
    choiceOption("--order <order>", "Oldest first (ascend) or newest first (descend). Default: ascend", ["ascend", "descend"]),
  )
  .addOptions(PAGE_OPTIONS)
  .runs(async (client, line, signal) => {
    const state = line.optionalPositional("state") as JobState | undefined;
    const order = line.text("order") === "descend" ? "newest" : "oldest";
    const queue = await findQueue(client, line);
    const page = await queue.list({ ...pageOf(line, signal), state, order });
    const text = formatColumns(page.jobs, {
      ID: (job) => job.id,
      ...(page.jobs.some((job) => job.name !== undefined) && { NAME: (job: JobInfo) => job.name }),
      STATE: describeState,
      ADDED: (job) => formatJobTime(job.addedAt),
      ATTEMPTS: (job) => job.attemptsMade,
      "LAST ERROR": (job) => describeStoredError(job.errors.at(-1)),
    });
    return pageResult({ ...page, jobs: page.jobs.map(toPrintable) }, text);
  });

function describeState({ state, waitsFor }: JobInfo): string {
  return waitsFor === undefined ? state : `waiting for ${waitsFor}`;
}

function describeAddress(address: JobLocation): string {
  return `${address.id} of ${formatNameInNamespace(address)}`;
}

function describeJob(job: JobInfo & JobInspection): string {
  const rows = [
    ["id", job.id],
    ["name", job.name ?? ""],
    ["state", job.isCanceling ? "active, being canceled" : describeState(job)],
    ["waits for", job.waitReason ?? ""],
    ["priority", job.priority],
    ["added", formatJobTime(job.addedAt)],
    ["due", formatJobTime(job.dueAt)],
    ["started", formatJobTime(job.startedAt)],
    ["finished", formatJobTime(job.finishedAt)],
    ["duration", job.durationMs === undefined ? "" : `${job.durationMs} ms`],
    ["group", job.group ?? ""],
    ["key", job.key ?? ""],
    ["progress", formatJson(job.progress)],
    ["attempts", job.attemptsMade],
    ["stalls", job.stalls],
    ["options", job.options],
    ["parent", job.parentAddress === undefined ? "" : describeAddress(job.parentAddress)],
    ...job.children.map((child) => ["child", `${describeAddress(child)}: ${child.state}`]),
    ["more children", job.childCount - job.children.length || ""],
    ["data", formatJson(job.data)],
    ["result", formatJson(job.result)],
    ...job.errors.map(({ failedAt, worker, ...error }) => [
      "error",
      `${formatJobTime(failedAt)} ${worker === undefined ? "" : `on ${worker}: `}${describeStoredError(error)}`,
    ]),
    ["earlier log rows", job.logCount - job.logRows.length || ""],
    ...job.logRows.map((row) => ["log", row]),
  ];
  return formatRows(rows.filter(([, value]) => value !== ""));
}

const get = namespacedCommand("queue get <queue> <id>")
  .description("Show a job with its payload, result, errors, log and relatives.")
  .runs(async (client, line, signal) => {
    const queue = await findQueue(client, line);
    const found = await JobQueue.inspectJob(queue, line.positional("id"), { signal });
    if (found === undefined) throw notFound("job", line);
    const json = { ...toPrintable(found.job), ...found.inspection };
    return { json, text: describeJob(json) };
  });

const add = namespacedCommand("queue add <queue> <json>")
  .description("Add a job whose payload is JSON, and print its ID.")
  .notes("The payload is validated only when a worker runs it.")
  .option("--id <id>", "Job ID. Nothing is added if a job with this ID exists")
  .option("--name <name>", "Kind of job, such as welcome")
  .option("--delay <time>", "Delay before the job can run, such as 30s")
  .option("--group <name>", "Group of the job, such as a tenant")
  .option("--unique <key>", "Add nothing while an unfinished job has this key")
  .option("--throttle <key>", "Add nothing if a job with this key was added within --window")
  .option("--window <time>", "Window of --throttle")
  .option("--debounce <key>", "Replace the payload of a job with this key that is not running, and delay it by --delay")
  .option("--priority <n>", "Lower numbers run first. Default: 0")
  .option("--max-attempts <n>", `Maximum number of attempts. Default: ${QUEUE_ATTEMPTS_DEFAULT}`, parseInteger)
  .runs(async (client, line) => {
    if (line.has("throttle") !== line.has("window")) throw usageError("--throttle and --window must be used together");
    const delayMs = line.durationMs("delay") ?? 0;
    const [unique, throttle, debounce] = ["unique", "throttle", "debounce"].map((name) => line.text(name));
    const options = {
      id: line.text("id"),
      name: line.text("name"),
      delayMs: debounce === undefined ? delayMs : undefined,
      group: line.text("group"),
      unique: unique === undefined ? undefined : { key: unique },
      throttle:
        throttle === undefined ? undefined : { key: throttle, windowMs: parseDurationMs(line.text("window") ?? "", "--window") },
      debounce: debounce === undefined ? undefined : { key: debounce, delayMs },
      priority: Number(line.text("priority") ?? 0),
      maxAttempts: line.number("max-attempts"),
    };
    const json = await queueOf(client, line).add(parsePayload(line), options);
    return { json, text: `${escapeControlChars(json.id)}${json.added ? "" : " (already exists)"}\n` };
  });

const retry = namespacedCommand("queue retry <queue> [id]")
  .description("Requeue a failed or canceled job, or all failed jobs.")
  .option("--all", "Retry all failed jobs")
  .option("--data <json>", "Replace the job's payload, and discard its progress")
  .runs(async (client, line) => {
    const queue = await findQueue(client, line);
    const id = line.optionalPositional("id");
    if ((id === undefined) !== line.flag("all")) throw usageError("specify either ID or --all");
    const text = line.text("data");
    if (id === undefined && text !== undefined) throw usageError("--data applies to one job: specify its ID instead of --all");
    const data = text === undefined ? undefined : parsePayload(line, text);
    if (id !== undefined && !(await queue.retry(id, { data }))) throw notFound("failed job", line);
    const retried = id === undefined ? await queue.retryAll() : 1;
    return { json: { retried }, text: `retried ${formatCountOf(retried, "job")}\n` };
  });

const remove = namespacedCommand("queue remove <queue> [id]")
  .description("Remove a job that is not active, or all jobs in a state.")
  .option("--state <state>", "Remove all jobs in STATE")
  .runs(async (client, line) => {
    const queue = await findQueue(client, line);
    const id = line.optionalPositional("id");
    const state = line.text("state") as "failed" | undefined;
    if ((id === undefined) === (state === undefined)) throw usageError("specify either ID or --state");
    if (id !== undefined && !(await queue.remove(id))) throw notFound("job", line);
    const removed = state === undefined ? 1 : await queue.removeAll({ state });
    return { json: { removed }, text: `removed ${formatCountOf(removed, "job")}\n` };
  });

function jobCommand(action: "cancel" | "promote", summary: string, wanted: string, done: string): CliCommand {
  return namespacedCommand(`queue ${action} <queue> <id>`)
    .description(summary)
    .runs(async (client, line) => {
      const queue = await findQueue(client, line);
      if (!(await queue[action](line.positional("id")))) throw notFound(wanted, line);
      return { json: { [done]: 1 }, text: `${done} 1 job\n` };
    });
}

const workers = namespacedCommand("queue list-workers <queue>")
  .description("List the workers of QUEUE.")
  .addOptions(PAGE_OPTIONS)
  .runs(async (client, line, signal) => {
    const queue = await findQueue(client, line);
    const page = await queue.listWorkers(pageOf(line, signal));
    const text = formatColumns(page.workers, {
      LEASE: (worker) => worker.id,
      OWNER: (worker) => worker.owner,
      STATE: (worker) => worker.state,
      ACTIVE: (worker) => worker.active,
      CONCURRENCY: (worker) => worker.concurrency,
      STARTED: (worker) => formatJobTime(worker.startedAt),
    });
    return pageResult(page, text);
  });

const configure = namespacedCommand("queue configure <queue> [json]")
  .description("Change the settings of QUEUE that are in JSON, and show all of them.")
  .notes(`null removes a limit. For example: d-engine queue configure mail '{"globalConcurrency":20,"maxBacklog":null}'`)
  .runs(async (client, line) => {
    const queue = queueOf(client, line);
    const text = line.optionalPositional("json");
    if (text !== undefined) await queue.configure(parseSettings(text));
    const json = await queue.getSettings();
    return { json, text: formatRows(Object.entries(json).map(([name, value]) => [name, JSON.stringify(value)])) };
  });

/**
 * @message queue ... has no worker
 * Jobs have waited for ten minutes, or half fill the queue, which will reject new jobs once it is full. Start a worker
 * (docs/troubleshooting.md#jobs-are-added-but-never-run), or pause the queue if its jobs are meant to wait.
 */
const destroy = namespacedCommand("queue destroy <queue>")
  .description("Remove all jobs, groups, schedules and settings of a queue that has no workers.")
  .runs(async (client, line) => {
    const queue = await findQueue(client, line);
    await queue.destroy();
    return { json: { name: queue.name }, text: `queue ${escapeControlChars(queue.name)} destroyed\n` };
  });

function pauseCommand(action: "pause" | "resume", summary: string): CliCommand {
  return namespacedCommand(`queue ${action} <queue>`)
    .description(summary)
    .runs(async (client, line) => {
      const queue = await findQueue(client, line);
      await queue[action]();
      // A queue may be paused before its first use, but a mistyped name is more likely.
      const counts = await queue.getCounts();
      const isUnused = counts.workers === 0 && JOB_STATES.every((state) => counts[state] === 0);
      const note = isUnused ? ", but it has no jobs or workers; check its name with d-engine queue list" : "";
      return {
        json: { name: queue.name, isPaused: action === "pause" },
        text: `queue ${escapeControlChars(queue.name)} ${action}d${note}\n`,
      };
    });
}

export const queuesCli: FeatureCli = {
  inspection: [
    list,
    jobs,
    get,
    add,
    workCommand,
    retry,
    remove,
    jobCommand("cancel", "Cancel an unfinished job. If it is active, its handler is aborted.", "unfinished job", "canceled"),
    jobCommand("promote", "Make a delayed job due now.", "delayed job", "promoted"),
    workers,
    ...groupCommands,
    ...jobScheduleCommands,
    configure,
    destroy,
    pauseCommand("pause", "Stop all workers from claiming jobs. Active jobs continue."),
    pauseCommand("resume", "Allow workers to claim jobs again."),
  ],
};
