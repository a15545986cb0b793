/** Opens an engine on the node that another process runs. Loaded only when there is such a process. */
import { CALL_BATCH_BYTES_MAX } from "../client/limits.ts";
import type { LogRecord } from "../client/settings.ts";
import { openEmbeddedEngine, type EmbeddedEngine } from "../engine/embedded-engine.ts";
import { internalsOf, type EngineInternals } from "../engine/engine-internals.ts";
import type { EngineSettings } from "../engine/options/resolve-options.ts";
import { createNodeClock } from "../host/time/node-clock.ts";
import { digestOption } from "../protocol/processes/option-digest.ts";
import { openProcessConnection, type ProcessConnectionOptions } from "../remote/local/process-connection.ts";
import { CLIENT_SESSION } from "../wire/remote-protocol.ts";
import { compareNodeOptions, type OptionsOfProcess } from "./node-options.ts";
import { ProcessPort, type Successor } from "./process-port.ts";
import { withTakeoverWaits } from "./takeover-clock.ts";
import { onAbort } from "../host/async/cancellation.ts";
import { warnOfErrors } from "../client/urgent-log.ts";

export interface AttachOptions extends Pick<ProcessConnectionOptions, "directory" | "onDenied"> {
  readonly settings: EngineSettings;
  /** How long a node that has accepted the connection may take to respond. */
  readonly timeoutMs: number;
  /** Ends the wait for that response early. */
  readonly signal?: AbortSignal | undefined;
  /** Omitted by a guest, which never runs the node. */
  readonly successor?: OptionsOfProcess & Successor;
}

/**
 * Resolves with undefined if no node responds. Rejects with INVALID_ARGUMENT if the options
 * conflict, and like openProcessConnection().
 */
export async function attachToHost(options: AttachOptions): Promise<EmbeddedEngine | undefined> {
  const { directory, settings, timeoutMs, signal, onDenied, successor } = options;
  const clock = createNodeClock();
  const controller = new AbortController();
  const abort = (): void => controller.abort();
  const timer = clock.setTimer(timeoutMs, abort);
  const undo = onAbort(signal, abort);
  const opening = openProcessConnection({ directory, isSuccessor: successor !== undefined, signal: controller.signal, onDenied });
  const connection = await opening.finally(() => {
    timer.cancel();
    undo();
  });
  if (connection === undefined) return undefined;
  const { host, status } = connection;
  let warning: LogRecord | undefined;
  try {
    if (successor !== undefined) {
      const digests = Object.fromEntries(Object.entries(successor.options).map(([name, text]) => [name, digestOption(text)]));
      warning = compareNodeOptions({ name: successor.name, options: digests }, { ...host, name: status.name }, host.pid);
    }
  } catch (error) {
    controller.abort();
    throw error;
  }
  // The port calls this only after the engine has opened.
  const log = ({ level, message, fields }: LogRecord, isUrgent?: boolean): void =>
    internals.status.log(level, message, fields, isUrgent);
  const seals =
    successor?.options["discovery"] !== undefined &&
    (successor.options["backup.url"] ?? successor.options["backup.store"]) !== undefined;
  const port = new ProcessPort({
    seals,
    directory,
    clock,
    connection,
    controller,
    successor,
    log,
  });
  const engine = await openEmbeddedEngine(port, withTakeoverWaits(clock, port), {
    ...settings,
    ...host.limits,
    // A member in this process already reports its state.
    log: settings.log && ((record) => (port.runsNode && record.level === "info" ? undefined : settings.log!(record))),
  });
  const internals: EngineInternals = internalsOf(engine)!;
  internals.reads.ofMember = () => port.memberReads;
  if (successor !== undefined) warnOfErrors(internals.status);
  internals.scope.deadline!.onStart = () => port.announceStop();
  // Several batches must fit in the session's window at once.
  internals.context.calls.limitBatches({ calls: CLIENT_SESSION.window / 4, bytes: CALL_BATCH_BYTES_MAX });
  log({ level: "info", message: "attached to the node", fields: { pid: host.pid } });
  if (warning !== undefined) log(warning);
  return engine;
}
