/** `watch` prints the changes to a key or range, optionally running a command for each. */
import { decodeText } from "../../host/text.ts";
import type { WatchEvent } from "../../client/watch.ts";
import { EngineError, messageOf } from "../../errors.ts";
import { toGrpcError, doneIfInterrupted, withClient, type CommandClient } from "../client.ts";
import { isJson, type CliCommand, type ProcessIo, defineCommand } from "../command.ts";
import { EXIT, ExitError, usageError, type ExitCode } from "../exit.ts";
import { parseKeyRange, RANGE_OPTIONS, clientTargetOf } from "../key-range.ts";
import { jsonBytes, jsonKeyValue, formatBytes } from "../output.ts";
import { REQUEST_OPTIONS } from "../remote.ts";
import { signalCommand, spawnCommand, describeSpawnError } from "../child-command.ts";
import { parseInteger } from "../command-line.ts";

/**
 * Largest value passed in ETCD_WATCH_VALUE. Operating systems limit the size of the environment, so
 * a larger one is passed only on the command's stdin.
 */
const WATCH_ENV_VALUE_BYTES_MAX = 65_536;

export const watch: CliCommand = defineCommand("watch [key] [end] [command...]", REQUEST_OPTIONS)
  .description("Watch keys and print each event until interrupted. A command given after -- is run for each event.")
  .notes(
    "The command receives the event as JSON on standard input. Its environment contains ETCD_WATCH_REVISION, ETCD_WATCH_EVENT_TYPE",
    "(PUT or DELETE), ETCD_WATCH_KEY and, for values up to 64 KiB, ETCD_WATCH_VALUE. Later events wait until the command exits.",
    "If the server becomes unavailable, the watch resumes where it left off on another of --endpoints. If there is no other",
    "endpoint, it waits up to 30 seconds for the same server.",
  )
  .addOptions(RANGE_OPTIONS)
  .option("--rev <revision>", "Revision to start watching from. Default: the next change", parseInteger)
  .option("--prev-kv", "Also print the previous key-value pair of each event")
  .option("--count <n>", "Exit after this many events", parseInteger)
  .runs(async (line, io) => {
    const target = clientTargetOf(parseKeyRange(line));
    // connect() accepts an empty range, which would never have an event. etcd's Watch rejects it.
    if (typeof target === "object" && "end" in target && Buffer.compare(Buffer.from(target.start), Buffer.from(target.end!)) >= 0)
      throw new ExitError(EXIT.rejected, "watch canceled: mvcc: watcher range is empty");
    const maxCount = line.number("count") ?? Number.POSITIVE_INFINITY;
    if (maxCount < 1) throw usageError("--count must be at least 1");
    const startRevision = line.number("rev") ?? 0;
    if (startRevision < 0) throw usageError("--rev cannot be negative");
    const json = isJson(line, io);
    /** The first revision that has not been printed completely. 0 means now. */
    let nextRevision = startRevision;
    const follow = async ({ client, signal }: CommandClient): Promise<ExitCode> => {
      const watcher = client.watch(target, { fromRevision: nextRevision || undefined, prevKv: line.flag("prev-kv"), signal });
      let count = 0;
      try {
        nextRevision = (await watcher.ready()).revision + 1;
        for await (const batch of watcher) {
          const { revision } = batch;
          for (const event of batch.kind === "events" ? batch.events : []) {
            await io.print(json ? formatEventJson(event, revision) : formatEventText(event));
            if (line.rest.length > 0) await runCommandForEvent(event, revision, line.rest, io);
            if (++count >= maxCount) return EXIT.ok;
            signal.throwIfAborted();
          }
          nextRevision = "more" in batch ? revision : revision + 1;
        }
      } catch (error) {
        throw toWatchExitError(error);
      }
      signal.throwIfAborted();
      return EXIT.ok;
    };
    const onConnectionLost = (reason: string): void =>
      io.printStderr(
        `${reason}: the watch will ${nextRevision === 0 ? "start" : `resume at revision ${nextRevision}`} once a server responds`,
      );
    return withClient(line, io, follow, { onConnectionLost }).catch((error: unknown) => doneIfInterrupted(error, io));
  });

function toWatchExitError(error: unknown): unknown {
  if (EngineError.is(error, "COMPACTED")) {
    const { compactRevision } = error.details;
    return new ExitError(
      EXIT.rejected,
      `history before revision ${compactRevision} has been compacted: start from that revision, or omit --rev`,
    );
  }
  if (!EngineError.is(error, "PERMISSION_DENIED")) return error;
  return new ExitError(EXIT.rejected, `watch canceled: ${messageOf(toGrpcError(error))}`);
}

function getEventKv(event: WatchEvent): { readonly keyBytes: Uint8Array; readonly value: Uint8Array } {
  return event.kind === "put" ? event.kv : { keyBytes: event.keyBytes, value: new Uint8Array(0) };
}

function formatEventText(event: WatchEvent): string {
  const pairs = event.prevKv === undefined ? [getEventKv(event)] : [event.prevKv, getEventKv(event)];
  return `${event.kind.toUpperCase()}\n${pairs.map(({ keyBytes, value }) => `${formatBytes(keyBytes)}\n${formatBytes(value)}\n`).join("")}`;
}

function formatEventJson(event: WatchEvent, revision: number): string {
  const prevKv = event.prevKv === undefined ? {} : { prevKv: jsonKeyValue(event.prevKv) };
  const pair = event.kind === "put" ? jsonKeyValue(event.kv) : { key: jsonBytes(event.keyBytes) };
  return `${JSON.stringify({ kind: event.kind, revision, ...pair, ...prevKv })}\n`;
}

/** Runs the command for one event and resolves when it exits. Failures are reported on stderr. */
async function runCommandForEvent(event: WatchEvent, revision: number, command: readonly string[], io: ProcessIo): Promise<void> {
  const kv = getEventKv(event);
  const [file = "", ...args] = command;
  const environment = {
    ...io.environment,
    ETCD_WATCH_REVISION: String(revision),
    ETCD_WATCH_EVENT_TYPE: event.kind.toUpperCase(),
    ETCD_WATCH_KEY: toEnvValue(kv.keyBytes),
    ...(kv.value.length > WATCH_ENV_VALUE_BYTES_MAX ? {} : { ETCD_WATCH_VALUE: toEnvValue(kv.value) }),
  };
  await new Promise<void>((resolve) => {
    const child = spawnCommand(file, args, { env: environment, stdio: ["pipe", "inherit", "inherit"] });
    const terminate = (): void => {
      signalCommand(child, "SIGTERM");
    };
    io.signal.addEventListener("abort", terminate, { once: true });
    const settle = (message: string | undefined): void => {
      io.signal.removeEventListener("abort", terminate);
      if (message !== undefined) io.printStderr(message);
      resolve();
    };
    child.once("error", (error) => settle(describeSpawnError(file, error)));
    child.once("exit", (code, signal) => settle(code === 0 ? undefined : `${file} exited with ${signal ?? `status ${code}`}`));
    // The command does not have to read its stdin.
    child.stdin?.on("error", () => {});
    child.stdin?.end(formatEventJson(event, revision));
  });
}

/** An environment variable cannot contain a NUL byte. */
const toEnvValue = (bytes: Uint8Array): string =>
  bytes.includes(0) || decodeText(bytes) === undefined ? `0x${Buffer.from(bytes).toString("hex")}` : formatBytes(bytes);
