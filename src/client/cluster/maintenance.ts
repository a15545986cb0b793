/** Implements maintenance operations on an embedded engine's data and node. */
import { types } from "node:util";
import { collectAlarms, collectWarnings, CORRUPT_ALARM, NO_SPACE_ALARM } from "../../protocol/status-warnings.ts";
import { EngineError, invalidArgument } from "../../errors.ts";
import { VERSION } from "../../version.ts";
import { CALL_OPTIONS, checkNumber, checkOptions, describeValue } from "../validation.ts";
import type { SenderContext } from "../calls/client-context.ts";
import type { Bytes, CallOptions } from "../kv.ts";
import type { BackupStatus, HashResult, Maintenance, Status } from "../cluster.ts";
import type { Diagnostics, DiagnosticsOptions } from "../diagnostics.ts";
import type { StatusTracker } from "./status-tracker.ts";
import { SnapshotDownload } from "../data/snapshot-download.ts";
import { toLimitStatuses } from "../calls/limit-errors.ts";
import { dateOf } from "../../host/time/clock.ts";
import type { Encoded } from "../../protocol/diagnostics-messages.ts";

const KNOWN_HASH: ReadonlySet<string> = new Set([...CALL_OPTIONS, "revision"]);
const KNOWN_DIAGNOSTICS: ReadonlySet<string> = new Set([...CALL_OPTIONS, "startAt"]);
const ALARM_REMEDIES: Readonly<Record<string, string>> = {
  [NO_SPACE_ALARM]: "delete keys, compact history or free disk space, and the alarm clears automatically",
  [CORRUPT_ALARM]: "repair the member (cluster.repair), and the alarm clears automatically",
};

export class LocalMaintenance implements Maintenance {
  readonly #context: SenderContext;
  readonly #status: StatusTracker;

  constructor(context: SenderContext, status: StatusTracker) {
    this.#context = context;
    this.#status = status;
  }

  status(options: CallOptions = {}): Promise<Status> {
    return this.readStatus(options, "all");
  }

  /**
   * Usage limits are omitted unless `limitsFor` is given, because listing up to a thousand of them is too
   * expensive for etcd's Status RPC.
   */
  async readStatus(options: CallOptions, limitsFor?: "all"): Promise<Status> {
    const call = this.#context.checkCall(options);
    const { inspection } = await this.#context.request<"inspect">(call, { kind: "inspect", limitsFor });
    const { clusterId, memberId, role, leader, durable, peerProblems } = this.#status.node;
    const { term, commitIndex, revision, compactRevision, keys, dataBytes, maxDataBytes, diskBytes, appliedIndex } = inspection;
    return {
      version: VERSION,
      clusterId,
      memberId,
      role,
      leader,
      term,
      commitIndex,
      appliedIndex,
      revision,
      compactRevision,
      oldestRevisionAgeMs: inspection.oldestRevisionAgeMs,
      keys,
      dataBytes,
      maxDataBytes,
      cacheBytes: inspection.cacheBytes ?? 0,
      diskBytes,
      recordStore: inspection.recordStore,
      durable,
      alarms: collectAlarms(this.#status.node, inspection),
      peerProblems,
      warnings: collectWarnings(this.#status.node, inspection).map(({ message }) => message),
      featureLevels: inspection.featureLevels,
      ...(inspection.backup === undefined ? {} : { backup: withDates<BackupStatus>(inspection.backup) }),
      certificates: withDates<Status["certificates"]>(inspection.certificates),
      limits: toLimitStatuses(inspection.limits),
    };
  }

  async getDiagnostics(options: DiagnosticsOptions = {}): Promise<Diagnostics> {
    checkOptions(options, KNOWN_DIAGNOSTICS, "options");
    const { startAt } = options;
    if (startAt !== undefined && (!types.isDate(startAt) || Number.isNaN(startAt.getTime())))
      throw invalidArgument("startAt", `must be a valid Date, got ${describeValue(startAt)}`);
    // The bound in the request is exclusive.
    const sinceMs = Math.max(0, (startAt?.getTime() ?? 0) - 1);
    const { diagnostics } = await this.#context.request<"diagnostics">(options, { kind: "diagnostics", sinceMs });
    return withDates<Diagnostics>(diagnostics);
  }

  // oxlint-disable-next-line require-await -- async turns a thrown error into a rejection
  async compact(revision: number, options: CallOptions = {}): Promise<void> {
    checkNumber(revision, "revision", { min: 1 });
    return this.#context.command(this.#context.checkCall(options), (batch) => batch.compact(revision));
  }

  snapshot(options: CallOptions = {}): AsyncIterable<Bytes> {
    checkOptions(options, CALL_OPTIONS, "options");
    const { signal, timeoutMs = Number.POSITIVE_INFINITY } = options;
    return new SnapshotDownload(this.#context, this.#status.node.clusterId, signal, this.#context.timeout(timeoutMs, signal)!);
  }

  async hash(options: CallOptions & { readonly revision?: number | undefined } = {}): Promise<HashResult> {
    checkOptions(options, KNOWN_HASH, "options");
    checkNumber(options.revision, "revision", { min: 1 });
    const response = await this.#context.request<"hash">(options, { kind: "hash", revision: options.revision ?? 0 });
    return { hash: response.hash, revision: response.revision, compactRevision: response.compactRevision };
  }

  async disarm(alarm: string, options: CallOptions = {}): Promise<void> {
    const remedy = Object.hasOwn(ALARM_REMEDIES, alarm) ? ALARM_REMEDIES[alarm] : undefined;
    if (remedy === undefined)
      throw invalidArgument("alarm", `must be "${NO_SPACE_ALARM}" or "${CORRUPT_ALARM}", got ${describeValue(alarm)}`);
    const { alarms } = await this.status(options);
    if (!alarms.includes(alarm)) return;
    const reason = `its cause persists; ${remedy}`;
    throw new EngineError("REJECTED", `cannot disarm alarm ${alarm}: ${reason}`, { reason });
  }
}

/** Converts a message to its public form, in which each number `xAtMs` is a Date `xAt`. */
function withDates<T>(message: NoInfer<Encoded<T>>): T {
  if (typeof message !== "object" || message === null) return message as T;
  if (Array.isArray(message)) return message.map(withDates<unknown>) as T;
  const fields = Object.entries(message).map(([name, value]: [string, unknown]) =>
    name.endsWith("AtMs")
      ? [name.slice(0, -"Ms".length), typeof value === "number" ? dateOf(value) : undefined]
      : [name, withDates<unknown>(value)],
  );
  return Object.fromEntries(fields) as T;
}
