/** Serves "diagnostics" calls by asking every peer for its report. Nothing goes through the log, so no quorum is needed. */
import type { MemberId } from "../../core/raft/configuration.ts";
import { EngineError, toWire, overLimitError } from "../../errors.ts";
import type { Call } from "../../protocol/call-table.ts";
import type { EncodedMemberDiagnostics } from "../../protocol/diagnostics-messages.ts";
import type { CallId, NodeInspection, NodeStatus } from "../../protocol/messages.ts";
import { collectAlarms, collectWarnings } from "../../protocol/status-warnings.ts";
import { VERSION } from "../../version.ts";
import { expireDue, type PendingCalls } from "../context/node-component.ts";
import type { NodeContext } from "../context/node-context.ts";
import { diagnosticsRequestFrame, diagnosticsResponseFrame, type OwnReport } from "../frames/diagnostics-frames.ts";
import type { Monitor } from "./monitor.ts";
import { roundMs } from "./sampler.ts";

/** How long a member waits for its peers' reports. */
const DIAGNOSTICS_WAIT_MS = 900;
/** Maximum number of calls that wait for those reports. */
export const DIAGNOSTICS_PENDING_MAX = 32;

export interface DiagnosticsSources {
  readonly monitor: Monitor;
  status(): NodeStatus;
  inspect(): NodeInspection;
  /** Returns why there is no connection to the member, if that is known. */
  peerProblem(id: MemberId): string | undefined;
}

/** A call that is waiting for reports. */
interface Collection {
  readonly startedAt: number;
  readonly startedAtMs: number;
  readonly deadline: number;
  readonly commitIndex: number;
  /** A member counts as timed out until it responds. */
  readonly members: Map<MemberId, EncodedMemberDiagnostics>;
}

export class DiagnosticsCalls implements PendingCalls {
  readonly #context: NodeContext;
  readonly #sources: DiagnosticsSources;
  readonly #collections = new Map<CallId, Collection>();

  constructor(context: NodeContext, sources: DiagnosticsSources) {
    this.#context = context;
    this.#sources = sources;
  }

  /** Returns the time by which expire() must be called. */
  add({ call, sinceMs, timeoutMs }: Call<"diagnostics">, now: number): number {
    const { environment, identity, bootId, raft, post, send } = this.#context;
    if (this.#collections.size >= DIAGNOSTICS_PENDING_MAX) {
      const message = `${DIAGNOSTICS_PENDING_MAX} other calls are collecting diagnostics`;
      const error = overLimitError(message, "diagnostics", DIAGNOSTICS_PENDING_MAX, DIAGNOSTICS_WAIT_MS);
      post({ kind: "failed", call, error: toWire(error) });
      return Number.POSITIVE_INFINITY;
    }
    const status = this.#sources.status();
    const report = { ...this.#createReport(sinceMs), clockOffsetMs: 0, clockUncertaintyMs: 0, roundTripMs: 0 };
    const commitIndex = raft?.commitIndex ?? 0;
    // Wait for at most half of the timeout, so that the response reaches the caller in time.
    const waitMs = Math.min(DIAGNOSTICS_WAIT_MS, timeoutMs / 2);
    const members = new Map<MemberId, EncodedMemberDiagnostics>();
    const request = diagnosticsRequestFrame.encode({ bootId, request: call, sinceMs });
    for (const member of status.members.members) {
      if (member.id === identity.memberId) continue;
      const problem = member.name === "" ? (["notStarted", "added, but not started yet"] as const) : undefined;
      const isSent = problem === undefined && send(member.id, "urgent", request);
      const [errorKind, error] =
        problem ??
        (isSent
          ? ["timeout", `no response within ${waitMs} ms`]
          : ["unreachable", this.#sources.peerProblem(member.id) ?? "not connected"]);
      const { id, name, peerAddress, clientAddresses } = member;
      const role = member.role === "learner" ? "learner" : id === status.leader ? "leader" : "follower";
      members.set(id, { id, name, role, peerAddress, clientAddresses, error, errorKind, report: undefined });
    }
    // A node that has not joined yet is in no configuration.
    const self = status.members.members.find(({ id }) => id === identity.memberId);
    members.set(identity.memberId, {
      id: identity.memberId,
      name: identity.name,
      role: status.role,
      peerAddress: self?.peerAddress ?? status.peerAddress ?? "",
      clientAddresses: self?.clientAddresses ?? [],
      error: undefined,
      errorKind: undefined,
      report: { ...report, lagEntries: Math.max(0, commitIndex - report.appliedIndex) },
    });
    const { clock } = environment;
    const collection = { startedAt: clock.now(), startedAtMs: clock.wallNow(), deadline: now + waitMs, commitIndex, members };
    this.#collections.set(call, collection);
    return this.#respondIfComplete(call, collection) ? Number.POSITIVE_INFINITY : collection.deadline;
  }

  onRequest(from: MemberId, frame: Uint8Array): void {
    const request = diagnosticsRequestFrame.decode(frame);
    const status = this.#sources.status();
    if (request === undefined || !status.members.members.some(({ id }) => id === from)) return;
    const { sinceMs, ...call } = request;
    const response = { ...call, role: status.role, report: this.#createReport(sinceMs) };
    this.#context.send(from, "bulk", diagnosticsResponseFrame.encode(response));
  }

  onResponse(from: MemberId, frame: Uint8Array, now: number): void {
    const response = this.#collections.size === 0 ? undefined : diagnosticsResponseFrame.decode(frame);
    const collection = response?.bootId === this.#context.bootId ? this.#collections.get(response.request) : undefined;
    const member = collection?.members.get(from);
    if (response === undefined || collection === undefined || member?.errorKind !== "timeout") return;
    // The peer read its clock at some point during the exchange. Each wall clock is also truncated to milliseconds.
    const elapsedMs = now - collection.startedAt;
    const report = {
      ...response.report,
      clockOffsetMs: Math.round(response.report.reportedAtMs - collection.startedAtMs - elapsedMs / 2),
      clockUncertaintyMs: Math.ceil(elapsedMs / 2) + 1,
      roundTripMs: roundMs(Math.min(this.#context.transport?.roundTripMs(from) || elapsedMs, elapsedMs)),
      lagEntries: Math.max(0, collection.commitIndex - response.report.appliedIndex),
    };
    collection.members.set(from, { ...member, role: response.role, error: undefined, errorKind: undefined, report });
    this.#respondIfComplete(response.request, collection);
  }

  cancel(call: CallId): void {
    this.#collections.delete(call);
  }

  expire(now: number): number {
    return expireDue(this.#collections, now, (call, collection) => this.#respond(call, collection));
  }

  failAll(createError: (mayHaveApplied: boolean) => EngineError): void {
    for (const call of this.#collections.keys()) this.#context.post({ kind: "failed", call, error: toWire(createError(false)) });
    this.#collections.clear();
  }

  #respondIfComplete(call: CallId, collection: Collection): boolean {
    const isComplete = [...collection.members.values()].every(({ errorKind }) => errorKind !== "timeout");
    if (isComplete) this.#respond(call, collection);
    return isComplete;
  }

  #respond(call: CallId, collection: Collection): void {
    this.#collections.delete(call);
    const { clusterId, memberId, leader } = this.#sources.status();
    const members = [...collection.members.values()].toSorted((a, b) => (a.name < b.name ? -1 : Number(a.name > b.name)));
    this.#context.post({ kind: "diagnostics", call, diagnostics: { clusterId, memberId, leader, members } });
  }

  #createReport(sinceMs: number): OwnReport {
    const { environment, options, state, transport } = this.#context;
    const { monitor } = this.#sources;
    const status = this.#sources.status();
    const inspection = this.#sources.inspect();
    const { term, commitIndex, appliedIndex, revision, keys, dataBytes, maxDataBytes, diskBytes, certificates, backup } =
      inspection;
    const findings = status.role === "leader" ? state.diagnose(environment.clock.now()) : [];
    const { reservedBytes = 0 } = inspection;
    const isNew = ({ recordedAtMs }: { readonly recordedAtMs: number }): boolean => recordedAtMs > sinceMs;
    const warnings = collectWarnings(status, inspection);
    return {
      version: VERSION,
      ...(environment.describeProcess?.() ?? { host: "", machineId: "", openFiles: undefined, maxOpenFiles: undefined }),
      startedAtMs: monitor.startedAtMs,
      reportedAtMs: Math.round(environment.clock.wallNow()),
      term,
      commitIndex,
      appliedIndex,
      revision,
      keys,
      maxKeys: Math.min(options.maxKeys, Number.MAX_SAFE_INTEGER),
      dataBytes,
      maxDataBytes,
      ...(reservedBytes === 0 ? {} : { reservedBytes }),
      diskBytes,
      ...(inspection.recordStore === undefined ? {} : { recordStore: inspection.recordStore }),
      alarms: collectAlarms(status, inspection),
      warnings: warnings.map(({ message }) => message),
      warningCodes: warnings.map(({ code }) => code),
      peerProblems: status.peerProblems,
      unresolvedNames: transport?.unresolvedNames?.() ?? [],
      certificates,
      ...(backup === undefined ? {} : { backup }),
      ...(inspection.backupLagMs === undefined ? {} : { backupLagMs: inspection.backupLagMs }),
      ...(findings.length === 0 ? {} : { findings }),
      threads: monitor.threads(),
      recentSyncs: monitor.sampler.recentSyncs(),
      samples: monitor.sampler.since(sinceMs),
      events: monitor.events.recent.filter(isNew),
      slowRequests: monitor.slowRequests.recent.filter(isNew),
    };
  }
}
