/** Opens an engine on the node that another process runs. Loaded only when there is such a process. */
import { CALL_BATCH_BYTES_MAX } from "../client/limits.ts";
import type { LogRecord } from "../client/settings.ts";
import { openEmbeddedEngine, type EmbeddedEngine } from "../engine/embedded-engine.ts";
import { internalsOf, type EngineInternals } from "../engine/engine-internals.ts";
import type { EngineSettings } from "../options/resolve-options.ts";
import { openProcessConnection, type ProcessConnectionOptions } from "../remote/local/process-connection.ts";
import { CLIENT_SESSION } from "../wire/remote-protocol.ts";
import { compareNodeOptions, type OptionsOfProcess } from "./node-options.ts";
import { createProcessEnvironment, ProcessPort, type ProcessEnvironment, type Successor } from "./process-port.ts";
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
  readonly environment?: ProcessEnvironment;
}

/**
 * Resolves with undefined if no node responds. Rejects with INVALID_ARGUMENT if the options
 * conflict, and like openProcessConnection().
 */
export async function attachToHost(options: AttachOptions): Promise<EmbeddedEngine | undefined> {
  const { directory, settings, timeoutMs, signal, onDenied, successor, environment = createProcessEnvironment() } = options;
  const { clock, random } = environment;
  const controller = new AbortController();
  const abort = (): void => controller.abort();
  const timer = clock.setTimer(timeoutMs, abort);
  const undo = onAbort(signal, abort);
  const dial = { ...environment, directory, isSuccessor: successor !== undefined, signal: controller.signal };
  const connection = await openProcessConnection({ ...dial, onDenied }).finally(() => {
    timer.cancel();
    undo();
  });
  if (connection === undefined) return undefined;
  const { host, status } = connection;
  let warning: LogRecord | undefined;
  try {
    warning = successor && compareNodeOptions(successor, { ...host, name: status.name }, host.pid);
  } catch (error) {
    controller.abort();
    throw error;
  }
  // The port calls this only after the engine has opened.
  const log = ({ level, message, fields }: LogRecord, isUrgent?: boolean): void =>
    internals.status.log(level, message, fields, isUrgent);
  const port = new ProcessPort({ ...dial, connection, controller, successor, log });
  // A member in this process already reports its state.
  const ownLog: EngineSettings["log"] =
    settings.log && ((record) => (port.runsNode && record.level === "info" ? undefined : settings.log!(record)));
  const engineClock = successor?.hasDefaultTimeout === true ? withTakeoverWaits(clock, port) : clock;
  const engine = await openEmbeddedEngine(port, engineClock, { ...settings, ...host.limits, log: ownLog }, random);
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
