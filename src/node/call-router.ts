/**
 * Routes each call from a local caller to the component that serves it, rejects calls that cannot be
 * served, and tracks the earliest deadline among those that are pending.
 */
import { isMachinePrefix } from "../core/feature-keys.ts";
import { assert } from "../core/assert.ts";
import { asEngineError, type EngineError, toWire } from "../errors.ts";
import type { TlsConfig } from "../transport/peer-tls.ts";
import { QuorumOutage } from "./consensus/quorum-outage.ts";
import type { BackupTailFeed } from "./persistence/backup-tail-feed.ts";
import type { Reads } from "./consensus/reads.ts";
import type { ReadCall, CallId, NodeInspection, ToNode } from "../protocol/messages.ts";
import { getResponseId, type Call, type CallHandlers } from "../protocol/call-table.ts";
import type { NodeContext } from "./context/node-context.ts";
import type { NodeComponent } from "./context/node-component.ts";
import type { InternalWrite } from "../protocol/internal-write.ts";
import type { NodeCall, StateHandlers } from "./context/replicated-state.ts";
import { nodeStoppedError, divergedError } from "./call-errors.ts";
import { type InspectionSources, inspect } from "./inspection.ts";
import type { DiagnosticsCalls } from "./diagnostics/diagnostics-calls.ts";
import type { LeadershipTransfers } from "./leadership/leadership-transfers.ts";
import type { PendingWrite } from "./consensus/proposals.ts";
import type { ReadLeases } from "./consensus/read-leases.ts";
import type { Housekeeping } from "./housekeeping.ts";
import { CALL_EXPIRY_INTERVAL_MS } from "./limits.ts";

export interface CallRouterOptions extends InspectionSources {
  readonly backupTail: BackupTailFeed;
  readonly reads: Reads;
  readonly readLeases: ReadLeases;
  readonly transfers: LeadershipTransfers;
  readonly diagnostics: DiagnosticsCalls;
  readonly housekeeping: Housekeeping;
  /** All components, any of which may hold pending calls. */
  readonly parts: readonly NodeComponent[];
  /** Returns the node's clock in the current iteration. */
  now(): number;
  close(timeoutMs: number): void;
}

/** What a sealed node still serves. None of these calls gives a client any data. */
const SEALING_CALLS: ReadonlySet<ToNode["kind"]> = new Set([
  "attach",
  "snapshot",
  "backupEntries",
  "backupPosition",
  "backupReport",
  "backupTail",
  "cancel",
  "close",
  "diagnostics",
  "inspect",
  "ledgerReport",
  "members",
] as const);

export class CallRouter {
  /** The latest time for the next expire(). */
  expireAt: number = Number.POSITIVE_INFINITY;
  readonly outage: QuorumOutage = new QuorumOutage();
  readonly #context: NodeContext;
  readonly #options: CallRouterOptions;
  readonly #handlers: CallHandlers<NodeCall> & StateHandlers;
  /** The node's own pending writes. Their IDs are negative, so they never collide with callers' IDs. */
  readonly #internalWrites = new Map<CallId, InternalWrite>();
  #nextInternalId: CallId = -1;
  /** The latest report of each engine. */
  readonly #certificateReports = new Map<CallId, Call<"certificates">>();

  constructor(context: NodeContext, options: CallRouterOptions) {
    this.#context = context;
    this.#options = options;
    this.#handlers = { ...context.state.handlers, ...options.services.handlers, ...this.#createHandlers() };
  }

  route(call: ToNode, now: number): void {
    const { phase, raft } = this.#context;
    this.#options.housekeeping.onCall(call.kind);
    if (phase !== "open" && call.kind !== "close" && call.kind !== "cancel") return this.reject(call);
    if (raft?.configuration.isSealed === true && !SEALING_CALLS.has(call.kind)) return this.reject(call);
    // The outage state dates from the previous iteration, so ignore it if a leader has been elected since.
    const rejection = raft?.leader === undefined ? this.outage.rejection(call, now) : undefined;
    if (rejection !== undefined && call.kind === "write") this.#options.proposals.failedCount += call.commands;
    if (rejection !== undefined) return this.#postFailure(getResponseId(call)!, rejection);
    const handler = this.#handlers[call.kind] as ((call: ToNode, now: number) => void) | undefined;
    this.#options.monitor.onCall(call, now);
    if (handler === undefined) this.reject(call);
    else handler(call, now);
  }

  /** Responds to a call that the node does not serve, usually because it has stopped. */
  reject(call: ToNode): void {
    const { phase, failure } = this.#context;
    if (call.kind === "close") return this.#options.close(call.timeoutMs);
    // Inspection matters most when the node has failed.
    if (call.kind === "inspect" && phase !== "closed") return this.#inspect(call);
    // A process decides by the failure itself whether to wait for another node.
    if (call.kind === "attach" && failure !== undefined) return this.#postFailure(call.call, failure);
    const id = getResponseId(call);
    if (id !== undefined) this.#postFailure(id, nodeStoppedError(failure, false));
  }

  /** Calls `onReadable` once the state is recent enough. Reads wait for bootstrap, because the empty state is no valid result. */
  read(read: ReadCall & { readonly kind?: string; readonly key?: Uint8Array }, now: number, onReadable: () => void): void {
    const { call, consistency, minRevision, maxStalenessMs, timeoutMs } = read;
    const { reads, readLeases, housekeeping } = this.#options;
    const serve = (): void => {
      // Only a point read is done once it has been served.
      if (read.kind !== "read") housekeeping.endReadOnly();
      onReadable();
    };
    // The writes to a machine's log wait for no read lease, so it is read under the leader's, like a key.
    const isLeased = read.kind === "lookup" && consistency === "lease" && !isMachinePrefix(read.key!);
    const index = isLeased ? readLeases.use(now) : undefined;
    reads.add({ call, consistency, minRevision, maxStalenessMs, timeoutMs, deadline: now + timeoutMs, serve }, index);
    this.#expireBy(now + timeoutMs);
  }

  /** Proposes a write that the node issues itself. */
  writeInternal(write: InternalWrite): void {
    const call = this.#nextInternalId--;
    this.#internalWrites.set(call, write);
    this.#write({ ...write, call, isUrgent: true }, this.#options.now());
  }

  #takeInternal(call: CallId): InternalWrite | undefined {
    const write = this.#internalWrites.get(call);
    this.#internalWrites.delete(call);
    return write;
  }

  /** Delivers the results of a write to its caller, or to the component that issued it. */
  onWritten(write: PendingWrite, results: Uint8Array): void {
    const { call } = write;
    const { state, post } = this.#context;
    if (call < 0) return this.#takeInternal(call)?.done(results);
    if (state.kv.wroteLeasedRecords) this.#options.readLeases.hold(call, results, write);
    else post({ kind: "written", call, results });
    state.onResultsSent(call, results.length);
  }

  /** Fails a pending write or read. */
  fail(call: CallId, error: EngineError): void {
    if (call < 0) this.#takeInternal(call)?.failed(error);
    else this.#postFailure(call, error);
  }

  /** Fails the calls that have timed out. */
  expire(now: number): void {
    this.#expireBy(this.#context.state.expireAt);
    if (now < this.expireAt) return;
    const nextDeadline = Math.min(...this.#options.parts.map((component) => component.expire?.(now) ?? Number.POSITIVE_INFINITY));
    this.expireAt = Math.max(nextDeadline, now + CALL_EXPIRY_INTERVAL_MS);
  }

  /** Fails every pending call when the node stops. */
  failAll(): void {
    const { phase, failure } = this.#context;
    assert(phase !== "open", "an open node keeps its pending calls");
    for (const component of this.#options.parts)
      component.failAll?.((mayHaveApplied) => nodeStoppedError(failure, mayHaveApplied));
  }

  #createHandlers(): CallHandlers<NodeCall> {
    const { post, state } = this.#context;
    const { membership, transfers, status, backup, monitor, diagnostics, parts } = this.#options;
    return {
      write: (call, now) => {
        // A diverged member rejects writes too, because their results depend on its data.
        if (membership.identity.isDiverged !== true) this.#write(call, now);
        else this.#postFailure(call.call, divergedError(false));
      },
      cancel: ({ call }) => {
        this.#certificateReports.delete(call);
        for (const component of parts) component.cancel?.(call);
      },
      members: (call, now) =>
        this.read({ ...call, consistency: "linearizable", minRevision: 0 }, now, () =>
          post({ kind: "members", call: call.call, members: status.members }),
        ),
      moveLeader: (call, now) => {
        transfers.add(call, now);
        this.#expireBy(now + call.timeoutMs);
      },
      changeMember: (call, now) => this.#changeMember(call, now),
      announce: ({ clientAddresses }) => membership.addresses.announce(clientAddresses),
      reloadPeerTls: ({ tls }) => this.#reloadPeerTls(tls),
      certificates: (report) => this.#certificateReports.set(report.call, report),
      backupPosition: (call, now) => backup.onPositionCall(call, now),
      backupEntries: (call) => backup.onEntriesCall(call),
      backupTail: (call, now) => this.#expireBy(this.#options.backupTail.onCall(call, now)),
      backupReport: (call, now) => {
        backup.onLocalReport(call, now);
        monitor.events.onBackupReport(call.report.status.error);
      },
      prepareToStop: () => membership.domains.prepareToStop(),
      ledgerReport: ({ report }) => membership.onLedgerReport(report),
      diagnostics: (call, now) => this.#expireBy(diagnostics.add(call, now)),
      threadReport: (call) => monitor.onThreadReport(call),
      inspect: (call) => this.#inspect(call),
      attach: ({ call }) => post({ kind: "opened", status: status.status, shared: state.shared(), firstCall: call }),
      close: ({ timeoutMs }) => this.#options.close(timeoutMs),
    };
  }

  #write(write: Omit<Call<"write">, "kind">, now: number): void {
    this.#options.proposals.add(write, now);
    this.#expireBy(now + write.timeoutMs);
  }

  /**
   * A membership change is complete when the local configuration matches it. A stale configuration could match by coincidence, so
   * a linearizable read comes first. Repairs and updates of this member's own address skip that read, because a member that has
   * diverged or moved cannot perform it.
   */
  #changeMember(call: Call<"changeMember">, now: number): void {
    const { membership } = this.#options;
    const { change } = call;
    const add = (): void => {
      membership.change(call, now);
      this.#expireBy(now + call.timeoutMs);
      this.#context.wake();
    };
    if (change.what === "repair" || (change.what === "update" && change.id === membership.identity.memberId)) add();
    else this.read({ ...call, consistency: "linearizable", minRevision: 0 }, now, add);
  }

  /**
   * The caller's thread has validated the certificates. If this thread still cannot use them, peer
   * connections keep the old ones and the node continues.
   */
  #reloadPeerTls(tls: TlsConfig): void {
    try {
      this.#context.transport?.setTls?.(tls);
    } catch (error) {
      const fields = { reason: asEngineError(error).message };
      this.#context.log("error", "failed to reload peer certificates; keeping the old ones", fields);
    }
  }

  #inspect({ call, limitsFor }: Call<"inspect">): void {
    this.#context.post({ kind: "inspect", call, inspection: this.inspect(limitsFor) });
  }

  inspect(limitsFor?: Call<"inspect">["limitsFor"]): NodeInspection {
    const reports = [...this.#certificateReports.values()];
    // Processes that share a directory have the same peer certificate, and may serve clients with the same one.
    const certificates: NodeInspection["certificates"][number][] = [];
    for (const report of reports) {
      const known = new Set(certificates.map((each) => JSON.stringify(each)));
      certificates.push(...report.certificates.filter((each) => !known.has(JSON.stringify(each))));
    }
    const peerPortWarning = reports.find((report) => report.peerPortWarning !== undefined)?.peerPortWarning;
    return { ...inspect(this.#context, this.#options, limitsFor), certificates, peerPortWarning };
  }

  #postFailure(call: CallId, error: EngineError): void {
    this.#context.post({ kind: "failed", call, error: toWire(error) });
  }

  #expireBy(deadline: number): void {
    this.expireAt = Math.min(this.expireAt, deadline);
  }
}
