/** Opens an engine on the node that another process runs. Loaded only when there is such a process. */
import { CALL_BATCH_BYTES_MAX } from "../client/limits.ts";
import type { LogRecord } from "../client/settings.ts";
import { EmbeddedEngine, openEmbeddedEngine } from "../engine/embedded-engine.ts";
import type { EngineCloseOptions } from "../engine/engine.ts";
import { internalsOf, type EngineInternals } from "../engine/engine-internals.ts";
import type { EngineSettings } from "../engine/options/resolve-options.ts";
import type { Clock } from "../host/time/clock.ts";
import { createNodeClock } from "../host/time/node-clock.ts";
import { digestOption } from "../protocol/processes/option-digest.ts";
import { openProcessConnection, type ProcessConnectionOptions } from "../remote/local/process-connection.ts";
import { CLIENT_SESSION } from "../wire/remote-protocol.ts";
import { compareNodeOptions, type OptionsOfProcess } from "./node-options.ts";
import { ProcessPort, type Successor } from "./process-port.ts";
import { withTakeoverWaits } from "./takeover-clock.ts";
import { onAbort } from "../host/async/cancellation.ts";
import { warnOfErrors } from "../engine/urgent-log.ts";

export interface AttachOptions extends Pick<ProcessConnectionOptions, "directory" | "onDenied"> {
  readonly settings: EngineSettings;
  /** How long a node that has accepted the connection may take to respond. */
  readonly timeoutMs: number;
  /** Its timer is all that keeps the process alive during that wait. */
  readonly waitClock?: Clock;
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
  const timer = (options.waitClock ?? clock).setTimer(timeoutMs, abort);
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
    timeoutMs: settings.timeoutMs,
  });
  const handOver = (closeOptions: EngineCloseOptions | undefined): boolean => {
    port.closing = { options: closeOptions, startedAt: internals.scope.deadline!.start() };
    return true;
  };
  const engine = await openEmbeddedEngine(port, withTakeoverWaits(clock, port), {
    ...settings,
    ...host.limits,
    peerCertificate: undefined,
    peerAdmission: undefined,
    // The engine that runs the node already reports its state.
    log: settings.log && ((record) => (port.isHost && record.level === "info" ? undefined : settings.log!(record))),
    sharing: { ...settings.sharing, runsNode: () => port.isHost, member: () => port.member, handOver },
  });
  const internals: EngineInternals = internalsOf(engine)!;
  internals.reads.ofMember = () => port.memberReads;
  if (successor !== undefined) warnOfErrors(internals.status);
  internals.scope.deadline!.onStart = () => port.announceStop();
  // Several batches must fit in the session's window at once.
  internals.context.calls.limitBatches({ calls: CLIENT_SESSION.window / 4, bytes: CALL_BATCH_BYTES_MAX });
  log({ level: "info", message: "attached to the node", fields: { pid: host.pid } });
  if (warning !== undefined) log(warning);
  EmbeddedEngine.addCloseHooks(engine, { onClosed: () => port.closeMember() });
  return engine;
}
