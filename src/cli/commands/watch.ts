/** `watch` prints the changes to a key or range, optionally running a command for each. */
import { decodeText } from "../../host/text.ts";
import type { WatchEvent } from "../../client/watch.ts";
import { EngineError, messageOf } from "../../errors.ts";
import { toGrpcError, untilInterrupted, type ClientUse } from "../client.ts";
import { isJson, parseInteger, type CliCommand, type ProcessIo } from "../command.ts";
import { EXIT, ExitError } from "../exit.ts";
import { parseKeyRange, RANGE_OPTIONS, clientTargetOf, isEmptyKeyRange } from "../key-range.ts";
import { jsonBytes, jsonKeyValue, formatBytes, formatPair } from "../output.ts";
import { ChildCommand, describeSpawnError } from "../child-command.ts";
import { serverCommand } from "../connection.ts";
import { onAbort } from "../../host/async/cancellation.ts";

/**
 * Largest value passed in ETCD_WATCH_VALUE. Operating systems limit the size of the environment, so
 * a larger one is passed only on the command's stdin.
 */
const WATCH_ENV_VALUE_BYTES_MAX = 65_536;

export const watch: CliCommand = serverCommand("watch [key] [end] [command...]")
  .description("Watch keys and print each event until interrupted. A command given after -- is run for each event.")
  .notes(
    "The command receives the event as JSON on standard input. " +
      "Its environment contains ETCD_WATCH_REVISION, ETCD_WATCH_EVENT_TYPE",
    "(PUT or DELETE), ETCD_WATCH_KEY and, for values up to 64 KiB, ETCD_WATCH_VALUE. Later events wait until the command exits.",
    "If the server becomes unavailable, the watch resumes where it left off on another of --endpoints. If there is no other",
    "endpoint, it waits up to 30 seconds for the same server.",
  )
  .addOptions(RANGE_OPTIONS)
  .option("--rev <revision>", "Revision to start watching from. Default: the next change", parseInteger)
  .option("--prev-kv", "Also print the previous key-value pair of each event")
  .option("--count <n>", "Exit after this many events", parseInteger)
  .runs(async (line, io) => {
    const range = parseKeyRange(line);
    // connect() accepts an empty range, which would never have an event. etcd's Watch rejects it.
    if (isEmptyKeyRange(range)) throw new ExitError(EXIT.rejected, "watch canceled: mvcc: watcher range is empty");
    const maxCount = line.number("count", { min: 1 }) ?? Number.POSITIVE_INFINITY;
    /** The first revision that has not been printed completely. 0 means now. */
    let nextRevision = line.number("rev", { min: 0 }) ?? 0;
    const follow: ClientUse = async (client, signal) => {
      const options = { fromRevision: nextRevision || undefined, prevKv: line.flag("prev-kv"), signal };
      const watcher = client.watch(clientTargetOf(range), options);
      let count = 0;
      try {
        nextRevision = (await watcher.ready()).revision + 1;
        for await (const batch of watcher) {
          const { revision } = batch;
          for (const event of batch.kind === "events" ? batch.events : []) {
            await io.print(isJson(line, io) ? formatEventJson(event, revision) : formatEventText(event));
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
    return untilInterrupted(line, io, follow, { onConnectionLost });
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
  return `${event.kind.toUpperCase()}\n${pairs.map(({ keyBytes, value }) => formatPair(keyBytes, value)).join("")}`;
}

function formatEventJson(event: WatchEvent, revision: number): string {
  const pair = event.kind === "put" ? jsonKeyValue(event.kv) : { key: jsonBytes(event.keyBytes) };
  return `${JSON.stringify({ kind: event.kind, revision, ...pair, prevKv: event.prevKv && jsonKeyValue(event.prevKv) })}\n`;
}

/** Runs the command for one event and resolves when it exits. Failures are reported on stderr. */
async function runCommandForEvent(event: WatchEvent, revision: number, command: readonly string[], io: ProcessIo): Promise<void> {
  const kv = getEventKv(event);
  const [file = ""] = command;
  const environment = {
    ...io.environment,
    ETCD_WATCH_REVISION: String(revision),
    ETCD_WATCH_EVENT_TYPE: event.kind.toUpperCase(),
    ETCD_WATCH_KEY: toEnvValue(kv.keyBytes),
    ...(kv.value.length > WATCH_ENV_VALUE_BYTES_MAX ? {} : { ETCD_WATCH_VALUE: toEnvValue(kv.value) }),
  };
  using program = new ChildCommand(command, { env: environment, stdio: ["pipe", "inherit", "inherit"] });
  const stopListening = onAbort(io.signal, () => program.kill("SIGTERM"));
  const child = program.process;
  const problem = await new Promise<string | undefined>((resolve) => {
    child.once("error", (error) => resolve(describeSpawnError(file, error)));
    child.once("exit", (code, signal) => resolve(code === 0 ? undefined : `${file} exited with ${signal ?? `status ${code}`}`));
    // The command does not have to read its stdin.
    child.stdin?.on("error", () => {});
    child.stdin?.end(formatEventJson(event, revision));
  });
  if (io.signal.aborted) await program.waitForDescendants();
  stopListening();
  if (problem !== undefined) io.printStderr(problem);
}

/** An environment variable cannot contain a NUL byte. */
const toEnvValue = (bytes: Uint8Array): string =>
  bytes.includes(0) || decodeText(bytes) === undefined ? `0x${Buffer.from(bytes).toString("hex")}` : formatBytes(bytes);
