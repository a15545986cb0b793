/**
 * Keeps a client connected to the best reachable member: preferably the leader, which saves a hop
 * per call, then any member that has a leader, then any member at all. A connection is abandoned
 * for a better one only once that one has responded.
 */
import type { LogRecord } from "../../client/settings.ts";
import type { EngineError } from "../../errors.ts";
import type { Timer } from "../../host/time/clock.ts";
import type { Random } from "../../host/random.ts";
import type { FromNode } from "../../protocol/messages.ts";
import { nextBackoff, withJitter } from "../../host/time/backoff.ts";
import type { EndpointList } from "./endpoint-list.ts";
import { raceConnections } from "./connection-race.ts";
import { noEndpointError, type Dial, type MemberConnection } from "./member-connection.ts";
import { monitorLiveness, type LivenessOptions } from "./liveness-monitor.ts";
import type { ConnectionEvent } from "../connection-events.ts";
import { assert } from "../../core/assert.ts";
import { RECONNECT_BACKOFF_MS_MIN, RECONNECT_BACKOFF_MS_MAX, LEADER_SEARCH_BACKOFF_MS_MAX } from "../limits.ts";

/**
 * How long a switch to the leader waits for writes on the old connection to drain before it is
 * postponed. New writes are held back meanwhile.
 */
const LEADER_SWITCH_DRAIN_MS_MAX = 250;

export interface ConnectionManagerOptions extends LivenessOptions {
  readonly random: Random;
  readonly dial: Dial;
  readonly addresses: Pick<EndpointList, "all" | "isConfigured" | "setDiscovered" | "getLeaderAddresses">;
  /** If false, only the configured addresses are dialed. */
  readonly discoverMembers?: boolean;
  log(record: LogRecord): void;
  readonly onConnectionEvent?: ((event: ConnectionEvent) => void) | undefined;
}

export interface ConnectionConsumer {
  /** Whether calls are awaiting responses. */
  readonly isWaiting: boolean;
  /** Whether nothing is in flight that a connection switch would disrupt. */
  readonly canSwitch: boolean;
  /**
   * Called with each new connection. `isRestored` means that its data does not continue the history
   * that the client has seen.
   */
  onConnection(connection: MemberConnection, isRestored: boolean): void;
  onConnectionLost(error: EngineError): void;
  onResponse(response: FromNode): void;
  /** Called when a search found nothing or a switch was postponed. */
  onNoChange(): void;
}

interface ConnectionCandidate {
  readonly connection: MemberConnection;
  readonly address: string;
  readonly isRestored: boolean;
}

export class ConnectionManager {
  connection: MemberConnection | undefined;
  /** Why there is no connection. */
  lastError: EngineError = noEndpointError("no endpoint has responded yet");
  readonly #options: ConnectionManagerOptions;
  readonly #consumer: ConnectionConsumer;
  /** Address of the current or most recent connection. */
  #address = "";
  #clusterId: string | undefined;
  /** The highest revision reported by earlier connections. */
  #revision = 0;
  #unavailableSince: number | undefined;
  #connectedAt = 0;
  /** The goal of the current search, as a string for easy comparison. */
  #searchGoal = "";
  /** The current race, the backoff after it, or the wait for a switch. */
  #search: Pick<Timer, "cancel"> | undefined;
  #pendingSwitch: ConnectionCandidate | undefined;
  #backoffMs = 0;
  #stopLivenessCheck: (() => void) | undefined;
  #isClosed = false;

  constructor(options: ConnectionManagerOptions, consumer: ConnectionConsumer) {
    this.#options = options;
    this.#consumer = consumer;
    this.#reevaluate();
  }

  /** Cluster ID of the latest connection, or "" before the first. */
  get clusterId(): string {
    return this.#clusterId ?? "";
  }

  /** The highest revision that this client has seen. */
  get revision(): number {
    return Math.max(this.#revision, this.connection?.revision ?? 0);
  }

  /** How long the client has had no connection to a member with a leader, or -1 while it has one. */
  get unavailableMs(): number {
    return this.#unavailableSince === undefined ? -1 : this.#options.clock.now() - this.#unavailableSince;
  }

  /** While true, no new writes should be sent. */
  get isSwitching(): boolean {
    return this.#pendingSwitch !== undefined;
  }

  close(): void {
    this.#isClosed = true;
    this.#cancelSearch();
    this.#release();
  }

  /** Drops the connection as if it were lost. The next one uses fresh credentials if necessary. */
  drop(reason: string): void {
    this.#onLost(noEndpointError(reason));
  }

  /** Starts a new search if the connection or its leader has changed. */
  #reevaluate(): void {
    if (this.#isClosed) return;
    const { addresses, clock } = this.#options;
    const status = this.connection?.status;
    if (status !== undefined) addresses.setDiscovered(status.members.members.flatMap((member) => member.clientAddresses));
    this.#unavailableSince = status?.ready === true ? undefined : (this.#unavailableSince ?? clock.now());
    const goal = `${status?.memberId} ${status?.ready} ${this.#candidateAddresses().join(" ")}`;
    if (goal === this.#searchGoal) return;
    this.#searchGoal = goal;
    this.#cancelSearch();
    // Keep backing off from a member that disconnects right after the handshake.
    if (clock.now() - this.#connectedAt > RECONNECT_BACKOFF_MS_MAX) this.#backoffMs = 0;
    this.#scheduleSearch();
  }

  #candidateAddresses(): readonly string[] {
    const { addresses, discoverMembers = true } = this.#options;
    return this.#preferredAddresses().filter((address) => discoverMembers || addresses.isConfigured(address));
  }

  #preferredAddresses(): readonly string[] {
    const { addresses } = this.#options;
    if (this.connection?.status.ready === true) return addresses.getLeaderAddresses(this.connection.status);
    // Try the most recent address last. Behind a load balancer, it may reach a different member
    // next time.
    return addresses.all.toSorted((a, b) => Number(a === this.#address) - Number(b === this.#address));
  }

  #scheduleSearch(): void {
    const { clock, random } = this.#options;
    if (this.#candidateAddresses().length === 0) return;
    const maxMs = this.connection?.status.ready === true ? LEADER_SEARCH_BACKOFF_MS_MAX : RECONNECT_BACKOFF_MS_MAX;
    const backoffMs = Math.min(this.#backoffMs, maxMs);
    this.#backoffMs = nextBackoff(backoffMs, RECONNECT_BACKOFF_MS_MIN, LEADER_SEARCH_BACKOFF_MS_MAX);
    // Jitter keeps the clients of a failed member from all reconnecting at once. A first attempt avoids loading node:crypto.
    this.#search = clock.setTimer(backoffMs === 0 ? 0 : withJitter(backoffMs, random), () => this.#race());
  }

  #race(): void {
    const { clock, dial, connectTimeoutMs } = this.#options;
    const seenRevision = this.revision;
    this.#search = raceConnections({
      clock,
      dial,
      seenRevision,
      addresses: this.#candidateAddresses(),
      timeoutMs: connectTimeoutMs,
      validate: (connection, address) => this.#checkCandidate(connection, address),
      onWon: (connection, address) => {
        const isRestored = this.#isOtherCluster(connection) || connection.revision < seenRevision;
        this.#onCandidateFound({ connection, address, isRestored });
      },
      onFailed: (error, failures) => {
        this.lastError = error;
        this.#postpone();
        if (!this.#isClosed) this.#options.onConnectionEvent?.({ kind: "unreachable", reason: error.message, failures });
      },
    });
  }

  #isOtherCluster({ status }: MemberConnection): boolean {
    return this.#clusterId !== undefined && status.clusterId !== this.#clusterId;
  }

  #checkCandidate(candidate: MemberConnection, address: string): string | undefined {
    const isAvailable = this.connection?.status.ready === true;
    // A departed member's address may have been reassigned.
    if (this.#isOtherCluster(candidate) && (isAvailable || !this.#options.addresses.isConfigured(address)))
      return "member belongs to a different cluster";
    if (this.connection !== undefined && !candidate.status.ready) return "member has no leader";
    return isAvailable && candidate.status.role !== "leader" ? "member is not the leader" : undefined;
  }

  #onCandidateFound(candidate: ConnectionCandidate): void {
    assert(!this.#isClosed, "a closed client adopts no connection");
    assert(this.#pendingSwitch === undefined, "one search runs at a time");
    if (this.connection?.status.ready !== true || this.#consumer.canSwitch) return this.#switchTo(candidate);
    this.#pendingSwitch = candidate;
    this.#search = this.#options.clock.setTimer(LEADER_SWITCH_DRAIN_MS_MAX, () => this.#postpone());
  }

  #postpone(): void {
    this.#cancelSearch();
    this.#scheduleSearch();
    this.#consumer.onNoChange();
  }

  #cancelSearch(): void {
    this.#search?.cancel();
    this.#pendingSwitch?.connection.close();
    this.#pendingSwitch = undefined;
  }

  #switchTo({ connection, address, isRestored }: ConnectionCandidate): void {
    this.#pendingSwitch = undefined;
    if (this.#release()) this.#consumer.onConnectionLost(noEndpointError("client switched to another member"));
    const { memberId: member, clusterId: cluster } = connection.status;
    if (isRestored)
      this.#log("warn", "cluster was restored or replaced", { cluster, revision: connection.revision, seen: this.#revision });
    if (isRestored) this.#revision = 0;
    this.connection = connection;
    this.#address = address;
    this.#clusterId = cluster;
    this.#connectedAt = this.#options.clock.now();
    const leaderlessSince = this.#connectedAt - (connection.leaderlessMs ?? 0);
    this.#unavailableSince = Math.min(this.#unavailableSince ?? this.#connectedAt, leaderlessSince);
    this.#searchGoal = "";
    const onUnresponsive = (): void => this.#onLost(noEndpointError(`${address} stopped responding`));
    this.#stopLivenessCheck = monitorLiveness(connection, this.#options, () => this.#consumer.isWaiting, onUnresponsive);
    this.#log("info", "connected", { address, member, protocol: connection.protocol });
    this.#options.onConnectionEvent?.({ kind: "connected" });
    this.#reevaluate();
    this.#consumer.onConnection(connection, isRestored);
    connection.listen({ onResponse: (response) => this.#onResponse(response), onEnd: (error) => this.#onLost(error) });
  }

  #onResponse(response: FromNode): void {
    if (response.kind === "status") this.#reevaluate();
    this.#consumer.onResponse(response);
    if (this.#pendingSwitch !== undefined && this.#consumer.canSwitch) this.#switchTo(this.#pendingSwitch);
  }

  #onLost(error: EngineError): void {
    this.lastError = error;
    this.#release();
    this.#log("warn", "connection lost", { address: this.#address, reason: error.message });
    this.#options.onConnectionEvent?.({ kind: "lost", reason: error.message });
    this.#reevaluate();
    this.#consumer.onConnectionLost(error);
  }

  /** Returns false if there was no connection. */
  #release(): boolean {
    const { connection } = this;
    this.#revision = this.revision;
    // A local node accepts connections before it belongs to a cluster.
    if (connection !== undefined) this.#clusterId = connection.status.clusterId || undefined;
    this.connection = undefined;
    this.#stopLivenessCheck?.();
    connection?.close();
    return connection !== undefined;
  }

  #log(level: LogRecord["level"], message: string, fields: LogRecord["fields"]): void {
    this.#options.log({ level, message, fields });
  }
}
