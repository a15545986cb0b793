/** `queue work` runs a program for each job. */
import { once } from "node:events";
import type { QueueJob, QueueJobContext } from "../api.ts";
import { messageOf } from "../../../errors.ts";
import { onAbort } from "../../../host/async/cancellation.ts";
import { TIMER_MS_MAX } from "../../../host/time/clock.ts";
import { ChildCommand, describeSpawnError } from "../../../cli/child-command.ts";
import { withClient, TTL_OPTION, NAMESPACE_OPTION, TTL_SECONDS_DEFAULT, type ClientUse } from "../../../cli/client.ts";
import { parseInteger, type CliCommand } from "../../../cli/command.ts";
import { EXIT, usageError } from "../../../cli/exit.ts";
import { escapeControlChars, formatCell } from "../../../cli/output.ts";
import { queueOf } from "./queue-arguments.ts";
import { decodeText } from "../../../host/text.ts";
import { JOB_PAYLOAD_BYTES_MAX } from "../limits.ts";
import { serverCommand } from "../../../cli/connection.ts";
import { jsonTextOf, decodeValue } from "../client/job-codec.ts";
import { GRACE_MS_DEFAULT } from "../../../client/limits.ts";
import { toDurationText } from "../../../options/setting-values.ts";

/** The time between SIGTERM and SIGKILL for a job's program. By default, a lost job may run elsewhere after a second. */
const JOB_KILL_DELAY_MS = 500;
/** How much of a failed program's stderr is stored. It fits into the message of a stored error. */
const JOB_STDERR_TAIL_BYTES = 400;
/** EX_DATAERR of sysexits.h. */
const NO_RETRY_STATUS = 65;
/** In a process group of its own, a program is spared the terminal's Ctrl-C. */
const HAS_PROCESS_GROUPS = process.platform !== "win32";

export const workCommand: CliCommand = serverCommand("queue work <queue> [command...]")
  .description("Run COMMAND for each job of QUEUE, until interrupted.")
  .notes(
    "COMMAND reads the payload as JSON from stdin. D_ENGINE_JOB_ID, D_ENGINE_JOB_NAME, D_ENGINE_JOB_GROUP, " +
      "D_ENGINE_JOB_ATTEMPT and D_ENGINE_JOB_TOKEN are set.",
    "Status 0 completes the job, with up to 1 MiB of stdout as its result: as JSON if it is valid, and otherwise as a string.",
    "Status 65 fails the job at once. Any other status fails the attempt, with the end of stderr as its error.",
    "If the job is canceled, times out or is lost, or --grace ends, COMMAND and its descendants receive SIGTERM, and SIGKILL",
    "half a second later. On Windows, they are terminated at once. For example: d-engine queue work mail -- python3 send.py",
  )
  .option("--concurrency <n>", "Maximum number of jobs to run at once. Default: 1", parseInteger)
  .option(
    "--grace <time>",
    "How long running jobs have to finish after an interrupt, before they are requeued. " +
      `Default: ${toDurationText(GRACE_MS_DEFAULT)}`,
  )
  .addOptions([TTL_OPTION, NAMESPACE_OPTION])
  .runs(async (line, io) => {
    if (line.rest.length === 0)
      throw usageError("specify the program to run, as in: d-engine queue work mail -- python3 send.py");
    const graceMs = line.durationMs("grace");
    const [concurrency, ttl = TTL_SECONDS_DEFAULT] = [line.number("concurrency"), line.number("ttl")];
    if (concurrency === 0 || ttl === 0) throw usageError("--concurrency and --ttl must be at least 1");
    const onError = (error: unknown, { jobId }: { readonly jobId?: string }): void =>
      io.printStderr(
        `d-engine: ${jobId === undefined ? "" : `job ${escapeControlChars(formatCell(jobId))}: `}` +
          messageOf(error).split("\n", 1)[0],
      );
    const unrunnable = new AbortController();
    const run = async (job: QueueJob, context: QueueJobContext): Promise<unknown> => {
      const [file = ""] = line.rest;
      const input = `${jsonTextOf(job.data) ?? "null"}\n`;
      if (`${job.id}${job.name}${job.group}`.includes("\0"))
        throw new Error("its ID, name or group contains a NUL character, which an environment variable cannot hold");
      const variables = {
        D_ENGINE_JOB_ID: job.id,
        D_ENGINE_JOB_NAME: job.name ?? "",
        D_ENGINE_JOB_GROUP: job.group ?? "",
        D_ENGINE_JOB_ATTEMPT: `${job.attempt}`,
        D_ENGINE_JOB_TOKEN: `${context.token}`,
      };
      using program = new ChildCommand(line.rest, { env: { ...io.environment, ...variables }, detached: HAS_PROCESS_GROUPS });
      try {
        return await waitForResult(program, input, context);
      } catch (error) {
        if (!["ENOENT", "EACCES"].includes((error as NodeJS.ErrnoException).code ?? "")) throw error;
        // A mistyped command must not use up the attempts of every job.
        unrunnable.abort(usageError(describeSpawnError(file, error)));
        return context.snooze(0);
      }
    };
    const work: ClientUse = async (client, signal) => {
      const queue = queueOf(client, line);
      // A worker retries forever, but the command must fail if the user may not read the queue.
      await queue.getCounts({ signal });
      const worker = queue.work({ concurrency, leaseTtlMs: ttl * 1_000, onError }, run);
      await new Promise<void>((resolve) => onAbort(AbortSignal.any([signal, unrunnable.signal]), resolve));
      await worker.close({ graceMs });
      unrunnable.signal.throwIfAborted();
      return EXIT.ok;
    };
    return await withClient(line, io, work, { maxOutageMs: TIMER_MS_MAX });
  });

async function waitForResult(program: ChildCommand, input: string, context: QueueJobContext): Promise<unknown> {
  const child = program.process;
  const chunks: Buffer[] = [];
  let outputBytes = 0;
  let errorTail = Buffer.alloc(0);
  // A program need not read its input.
  child.stdin?.on("error", () => {}).end(input);
  child.stdout?.on("data", (chunk: Buffer) => (outputBytes += chunk.length) <= JOB_PAYLOAD_BYTES_MAX && chunks.push(chunk));
  child.stderr?.on("data", (chunk: Buffer) => {
    errorTail = Buffer.concat([errorTail, chunk]).subarray(-JOB_STDERR_TAIL_BYTES);
    // Waiting for the write slows down a program that logs faster than stderr is read.
    child.stderr!.pause();
    process.stderr.write(chunk, () => child.stderr!.resume());
  });
  const undo = onAbort(context.signal, () => {
    program.kill("SIGTERM");
    setTimeout(() => {
      program.kill("SIGKILL");
      // A descendant that could not be found may still hold the pipes.
      for (const stream of child.stdio) stream?.destroy();
    }, JOB_KILL_DELAY_MS);
  });
  const closed = once(child, "close") as Promise<[number | null, string | null]>;
  const [status, signal] = await closed.finally(() => program.waitForDescendants()).finally(undo);
  context.signal.throwIfAborted();
  if (status === NO_RETRY_STATUS) context.disableRetries();
  const ending = status === null ? `was killed by ${signal}` : `exited with status ${status}`;
  if (status !== 0) throw new Error(`the command ${ending}\n${errorTail.toString()}`.trimEnd());
  const isWhole = outputBytes <= JOB_PAYLOAD_BYTES_MAX;
  const text = isWhole ? decodeText(Buffer.concat(chunks)) : undefined;
  if (text !== undefined) return parseOutput(text.trimEnd());
  // The command has had its effects.
  context.disableRetries();
  const problem = isWhole ? "is not UTF-8" : `exceeds ${JOB_PAYLOAD_BYTES_MAX} bytes`;
  throw new Error(`the command's output cannot be stored as the job's result, because it ${problem}; write it elsewhere`);
}

function parseOutput(text: string): unknown {
  const decoded = decodeValue(Buffer.from(text), true);
  return decoded === undefined ? text : decoded.value;
}
