/**
 * Says why a starting replica waits: in the log, as a process warning if there is no logger, and in the error if it gives up. A
 * cause becomes a warning only if it lasts, so a routine start prints none.
 */
import type { LogRecord } from "../../client/settings.ts";
import { EngineError, spellerOf } from "../../errors.ts";
import { isSameListener } from "../../host/network/address.ts";
import { onAbort } from "../../host/async/cancellation.ts";
import type { Clock, Timer } from "../../host/time/clock.ts";
import { abortedError } from "../../client/calls/client-context.ts";
import { describeMissingNetwork } from "../../host/hosting-platform.ts";
import { isDialOnly, type NodeOptions } from "../../node/context/node-options.ts";
import type { NodeStatus } from "../../protocol/messages.ts";
import {
  DISCOVERY_LOG_INTERVAL_MS,
  DISCOVERY_POLL_MS_MAX,
  LEADER_SILENCE_MS,
  DISCOVERY_DIAGNOSIS_INTERVAL_MS,
} from "../limits.ts";
import type { ResolvedDiscovery } from "../../options/discovery-options.ts";
import { Wait } from "./wait.ts";
import { isTlsRejection, type ConnectionProblemCode } from "../../transport/connection-problem.ts";
import { JoinKeyError } from "./operator-advice.ts";

/** After this long, a starting replica warns of what keeps it waiting. With the next poll, that is within ten seconds. */
const DISCOVERY_PATIENCE_MS = 7_000;
/** After this long, it logs its last step even if no cause has lasted. A small container takes as long, so it is no warning. */
const DISCOVERY_SILENCE_MS_MAX = 10_000;
/** How long a cause must have lasted by then. A slow start passes through the same states, but only briefly. */
const DISCOVERY_CAUSE_MS_MIN = 1_500;
/** Maximum number of causes that it remembers, so as not to repeat them. */
const DISCOVERY_CAUSES_MAX = 32;
/** An empty replica that finds only a backup records that cluster under its own address, since no member has published one. */
const ADOPTION_ADVICE = "If that cluster ran without discovery, start a replica on its data directory with these settings";

export interface WaitReporterHost {
  readonly clock: Clock;
  readonly discovery: ResolvedDiscovery;
  readonly node: NodeOptions;
  /** Must not throw. An application without a logger gets `warning` as a process warning. */
  log(record: LogRecord, warning?: string): void;
}

/** What is known of the cluster that the ledger names. */
export interface ClusterEvidence {
  readonly clusterId: string;
  /** When a heartbeat or a peer last showed a leader, and when a peer did. */
  readonly leaderAt: number;
  readonly reachedAt: number;
  /** What an operator can do, once the cluster has vanished. */
  readonly advice: string | undefined;
  /** What an operator can do if the store is a copy, as it appears to be. */
  readonly copyAdvice: string | undefined;
  /** Whether this replica will replace it. */
  readonly isAbandoned: boolean | undefined;
}

/** A node that is not ready yet. */
export interface WaitingNode {
  readonly status: NodeStatus;
  readonly join: readonly string[];
  /** Undefined without a ledger. */
  readonly cluster: ClusterEvidence | undefined;
}

interface Cause {
  readonly reason: string;
  /** Causes with the same key are one cause, whose details may vary. Default: the reason. */
  readonly key?: string;
  /** How long after the start it becomes a warning, and how long it must have lasted by then. */
  readonly patienceMs?: number;
  readonly minMs?: number;
  /** Whether every start passes through this state, so that it is not even logged before it becomes a warning. */
  readonly isRoutine?: boolean;
}

function findProblem(status: NodeStatus, matches: (code: ConnectionProblemCode) => boolean): string | undefined {
  return status.peerProblems[status.peerProblemCodes?.findIndex(matches) ?? -1];
}

/** What the earlier statuses of a waiting node have shown. */
class NodeHistory {
  /** When it last was admitted, had a leader, or lost a peer. */
  changedAt = Number.NEGATIVE_INFINITY;
  /** Whether a leader has admitted or led it, so that the addresses are known to work. */
  hasMetLeader = false;
  #last: NodeStatus | undefined;

  record(status: NodeStatus, now: number): void {
    const last = this.#last ?? status;
    this.#last = status;
    const isAdmitted = status.clusterId !== last.clusterId;
    this.hasMetLeader ||= isAdmitted || status.leader !== undefined;
    if (isAdmitted || last.leader !== undefined || status.peerProblems.length > last.peerProblems.length) this.changedAt = now;
  }

  /** Returns whether evidence of a leader from this time is newer than the change, which may have been the leader's death. */
  isCurrent(evidenceAt: number): boolean {
    // A poll finds a heartbeat that was written up to one interval earlier.
    return evidenceAt > this.changedAt + DISCOVERY_POLL_MS_MAX;
  }
}

export class WaitReporter {
  readonly #host: WaitReporterHost;
  readonly #startedAt: number;
  readonly #bootstrapAdvice: string;
  readonly #settingsAdvice: string | undefined;
  readonly #causes = new Map<string, { since: number; loggedAt: number; warnedAt: number }>();
  readonly #silence: Timer;
  #last: Cause | undefined;
  #rejection = { problem: "", at: Number.NEGATIVE_INFINITY };

  /** `settingsAdvice` names a likely mistake in the settings, which any cause may stem from. */
  constructor(host: WaitReporterHost, bootstrapAdvice: string, settingsAdvice?: string) {
    this.#host = host;
    this.#startedAt = host.clock.now();
    this.#bootstrapAdvice = bootstrapAdvice;
    this.#settingsAdvice = settingsAdvice;
    this.#silence = host.clock.setTimer(DISCOVERY_SILENCE_MS_MAX, () => {
      /**
       * @message still starting after
       * The replica is reading the store or loading its data, and is not waiting for you. If it takes minutes, give it more
       * CPU time.
       */
      const message =
        `still starting after ${DISCOVERY_SILENCE_MS_MAX / 1_000} seconds, ` +
        `which a busy CPU, a slow store or much data can cause`;
      const reason = this.#last?.reason ?? "reading the store and opening the node";
      host.log({ level: "info", message, fields: { reason } });
    });
    this.#silence.unref?.();
  }

  close(): void {
    this.#silence.cancel();
  }

  /** Call this repeatedly for as long as the cause lasts. */
  report(cause: Cause): void {
    const { key = cause.reason, patienceMs = DISCOVERY_PATIENCE_MS, minMs = DISCOVERY_CAUSE_MS_MIN, isRoutine } = cause;
    const reason = this.#settingsAdvice === undefined ? cause.reason : `${cause.reason}. Note that ${this.#settingsAdvice}`;
    const now = this.#host.clock.now();
    this.#last = cause;
    const times = this.#causes.get(key) ?? { since: now, loggedAt: Number.NEGATIVE_INFINITY, warnedAt: Number.NEGATIVE_INFINITY };
    this.#causes.set(key, times);
    const [oldestKey] = this.#causes.keys();
    if (this.#causes.size > DISCOVERY_CAUSES_MAX) this.#causes.delete(oldestKey!);
    times.since = Math.min(times.since, now);
    const isOverdue = now >= Math.max(this.#startedAt + patienceMs, times.since + minMs);
    const lastAt = isOverdue ? "warnedAt" : "loggedAt";
    if ((isRoutine === true && !isOverdue) || now < times[lastAt] + DISCOVERY_LOG_INTERVAL_MS) return;
    times[lastAt] = now;
    if (isOverdue) this.#silence.cancel();
    const message = "waiting for a cluster";
    this.#host.log({ level: "warn", message, fields: { reason } }, isOverdue ? `${message}: ${reason}` : undefined);
  }

  /** Adds the last cause to the error of an aborted open. */
  explain(error: unknown): unknown {
    if (!EngineError.is(error, "ABORTED") || this.#last === undefined) return error;
    const message = `${error.message} while waiting for a cluster: ${this.#last.reason}`;
    return new EngineError("ABORTED", message, error.details, { cause: error.cause });
  }

  /** Reports a short read of the bucket that hangs, long before it fails. Rejects with ABORTED as soon as the signal aborts. */
  watchRead<T>(url: string, read: Promise<T>, signal: AbortSignal | undefined): Promise<T> {
    const reason = `${url} does not respond. Check its endpoint, and that this replica's network can reach it`;
    const stop = this.#repeat(() => ({ reason, minMs: 2 * DISCOVERY_CAUSE_MS_MIN, isRoutine: true }));
    return new Promise<T>((resolve, reject) => {
      const undo = onAbort(signal, () => reject(abortedError(signal!, false)));
      read.then(resolve, reject).finally(undo);
    }).finally(stop);
  }

  /** Reports why the node is not ready, until the returned function is called. */
  watchNode(inspect: () => WaitingNode): () => void {
    const history = new NodeHistory();
    history.record(inspect().status, this.#host.clock.now());
    return this.#repeat(() => this.#diagnose(inspect(), history));
  }

  /** A cause that is interrupted starts over. */
  #repeat(diagnose: () => Cause): () => void {
    let key: string | undefined;
    let timer: Timer;
    const interrupt = (): void => {
      const times = key === undefined ? undefined : this.#causes.get(key);
      if (times !== undefined) times.since = Number.POSITIVE_INFINITY;
    };
    const schedule = (): void => {
      timer = this.#host.clock.setTimer(DISCOVERY_DIAGNOSIS_INTERVAL_MS, () => {
        const cause = diagnose();
        if (key !== (cause.key ?? cause.reason)) interrupt();
        key = cause.key ?? cause.reason;
        schedule();
        this.report(cause);
      });
      timer.unref?.();
    };
    schedule();
    return () => {
      timer.cancel();
      interrupt();
    };
  }

  /** Throws UNAUTHENTICATED if all addresses reject the join key. A single one may be stale, and lead to another deployment. */
  checkJoinKey({ status, join, cluster }: WaitingNode): void {
    const { abandonCluster, recoversAutomatically, dnsAddress } = this.#host.discovery;
    const { clusterId, peerProblems, peerProblemCodes = [] } = status;
    const reason = findProblem(status, (code) => code === "joinKey");
    if (reason === undefined || cluster === undefined || clusterId !== "" || peerProblems.length < join.length) return;
    const mayRecover = abandonCluster !== undefined || recoversAutomatically;
    const isUnanimous = dnsAddress === undefined && peerProblemCodes.every((code) => code === "joinKey");
    if (!isUnanimous || (mayRecover && !this.#hasLeader(cluster))) return;
    throw new JoinKeyError(cluster.clusterId, reason);
  }

  #hasLeader({ leaderAt }: ClusterEvidence): boolean {
    return this.#host.clock.now() < leaderAt + LEADER_SILENCE_MS / 2;
  }

  #diagnose({ status, join, cluster }: WaitingNode, history: NodeHistory): Cause {
    const now = this.#host.clock.now();
    history.record(status, now);
    const name = `cluster ${cluster?.clusterId ?? status.clusterId}`;
    if (status.isSealed === true)
      return { reason: "this member sealed its cluster, and must finish uploading the backup", patienceMs: LEADER_SILENCE_MS };
    if (status.leader !== undefined)
      return { reason: `catching up with the leader of ${name}`, patienceMs: DISCOVERY_LOG_INTERVAL_MS, isRoutine: true };
    const problem = findProblem(status, isTlsRejection);
    if (problem !== undefined) this.#rejection = { problem, at: now };
    // That peer is running, so advice to start another cluster would do harm. A DNS name may lead to a stale address next time.
    const copyAdvice = status.clusterId === "" ? cluster?.copyAdvice : undefined;
    if (now < this.#rejection.at + DISCOVERY_LOG_INTERVAL_MS) {
      const reason = copyAdvice ?? `a peer is running, but the TLS handshake with it fails: ${this.#rejection.problem}`;
      return { key: "handshake", reason };
    }
    const rejection = findProblem(status, (code) => code === "joinRejected");
    if (rejection !== undefined) return { key: "rejection", reason: rejection, isRoutine: true };
    const cause = this.#diagnoseNoLeader({ status, join, cluster }, name, history);
    return copyAdvice === undefined ? cause : { ...cause, reason: `${copyAdvice}. Otherwise, ${cause.reason}` };
  }

  /** Explains a node that no peer has rejected, and that has no leader nevertheless. `name` names the cluster. */
  #diagnoseNoLeader({ status, join, cluster }: WaitingNode, name: string, history: NodeHistory): Cause {
    const { clock, node } = this.#host;
    const now = clock.now();
    const hasJoined = status.clusterId !== "";
    const own = node.peer!.advertise;
    const isOwn = !hasJoined && join.every((address) => isSameListener(own, address));
    const problems = isOwn ? [`${join[0]}: that is this replica's own address`] : status.peerProblems;
    const details = problems.length === 0 ? "" : ` (${problems.join("; ")})`;
    // A listener that requires TLS closes a plaintext connection without a reason.
    const mayLackKey = node.peer!.tls === undefined && !isOwn && status.peerProblemCodes?.includes("closed") === true;
    const spell = spellerOf(node);
    const keyAdvice = `if the others have one, set it (${spell("peer.joinKey")}, D_ENGINE_PEER_JOIN_KEY)`;
    const advice = mayLackKey ? `This replica has no join key; ${keyAdvice}. ${this.#networkAdvice}` : this.#networkAdvice;
    if (cluster === undefined && !hasJoined)
      return { key: "bootstrap", reason: (details && `${advice}${details}. So far, `) + this.#bootstrapAdvice };
    if (cluster?.advice !== undefined) return { key: "vanished", reason: cluster.advice, minMs: 0 };
    if (cluster === undefined)
      return { key: "quorum", reason: `${name} has no quorum, or has not been found yet${details}. ${advice}`, isRoutine: true };
    const reachesCluster = history.isCurrent(cluster.reachedAt) && now < cluster.reachedAt + 2 * DISCOVERY_POLL_MS_MAX;
    if (hasJoined && !isDialOnly(node) && reachesCluster) {
      const reason =
        `${name} is running with a quorum, and this replica reaches it, ` +
        `but its leader does not reach this replica at ${own}. ${advice}. ` +
        `If nothing can connect to this replica, set ${spell("peer.listen", false)}`;
      return { key: "inbound", reason, isRoutine: true };
    }
    if (!hasJoined && problems.length === 0)
      return { reason: `${name} has not admitted this replica yet`, patienceMs: LEADER_SILENCE_MS, isRoutine: true };
    const hasLeader = history.isCurrent(cluster.leaderAt) && this.#hasLeader(cluster);
    const abandoning =
      `${name} is to be abandoned (D_ENGINE_ABANDON_CLUSTER), ` +
      `but must first show no leader for ${LEADER_SILENCE_MS / 1_000} seconds, so this start takes about 40`;
    if (cluster.isAbandoned === true && !hasLeader) return { reason: abandoning };
    const firstAdvice = isOwn ? `${ADOPTION_ADVICE}. ${advice}` : advice;
    const silenceAdvice = history.hasMetLeader
      ? "This replica has reached its leader before, so that may have stopped"
      : firstAdvice;
    const reason = hasLeader
      ? `${name} is running with a quorum, so nothing may replace it, ` +
        `but this replica has no connection to its leader${details}. ${advice}`
      : `${name} has no reachable leader${details}; watching it for ${LEADER_SILENCE_MS / 1_000} seconds. ${silenceAdvice}`;
    // While some peer responds, the rest may be stale addresses, and the cluster may be electing a leader or being sealed.
    const isCutOff = problems.length >= (hasJoined ? 1 : join.length);
    const patienceMs = isCutOff ? DISCOVERY_PATIENCE_MS : LEADER_SILENCE_MS;
    return { key: `leader ${hasLeader}`, reason, patienceMs, isRoutine: true };
  }

  get #networkAdvice(): string {
    const { platform } = this.#host.discovery;
    const advertise = spellerOf(this.#host.node)("peer.advertise");
    return platform?.network === "none"
      ? describeMissingNetwork(platform)
      : `Check that the replicas can reach each other's peer addresses, and set ${advertise} if those are wrong`;
  }
}

/** It is routine, because a platform starts a worker together with its web service. */
export function createLearnerWait(node: NodeOptions): Wait {
  const reason = isDialOnly(node)
    ? "no cluster is running, and a replica that only dials does not start one. " +
      "Start a replica that accepts connections, such as a web service"
    : "no cluster is running, and a learner does not start one";
  return Object.assign(new Wait(reason), { isRoutine: true });
}

export function describeBootstrap({ dnsAddress }: ResolvedDiscovery, path: string): string {
  const directory = /^[\w./-]+$/.test(path) ? path : JSON.stringify(path);
  return (
    `no cluster was found at ${dnsAddress}. If none exists yet, ` +
    `run this on exactly one replica: d-engine bootstrap --data-dir ${directory}`
  );
}
