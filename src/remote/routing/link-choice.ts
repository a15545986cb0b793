/**
 * Keeps a client connected to the best reachable member: preferably the leader, which saves a hop
 * per call, then any member that has a leader, then any member at all. A connection is abandoned
 * for a better one only once that one has responded.
 */
import type { LogRecord } from "../../client/settings.ts";
import type { EngineError } from "../../errors.ts";
import type { Timer } from "../../host/clock.ts";
import type { Random } from "../../host/random.ts";
import type { FromNode } from "../../node/context/boundary.ts";
import { nextBackoff, withJitter } from "../../host/backoff.ts";
import type { Addresses } from "./addresses.ts";
import { LinkRace } from "./link-race.ts";
import { noEndpoint, type Dial, type MemberLink } from "./link.ts";
import { watchSilence, type SilenceOptions } from "./silence.ts";

/** Bounds of the exponential backoff between searches. */
const PAUSE_MS_MIN = 20;
const PAUSE_MS_MAX = 500;
/** Maximum backoff when searching for the leader while calls are still being served. */
const LEADER_PAUSE_MS_MAX = 30_000;
/** How long a switch to the leader waits for writes on the old connection to drain before it is postponed. */
const DRAIN_MS_MAX = 250;

export interface LinkChoiceOptions extends SilenceOptions {
  readonly random: Random;
  readonly dial: Dial;
  readonly addresses: Addresses;
  /** With false, only the configured addresses are dialed. */
  readonly discovery?: boolean;
  log(record: LogRecord): void;
}

/** The consumer of the chosen connection. */
export interface LinkUser {
  /** Whether calls are awaiting responses. */
  readonly isWaiting: boolean;
  /** Whether nothing is in flight that a connection switch would disrupt. */
  readonly canMove: boolean;
  /**
   * Called with each new connection. `isRestored` means that its data does not continue the history
   * that the client has seen.
   */
  onLink(link: MemberLink, isRestored: boolean): void;
  onLinkLost(error: EngineError): void;
  onAnswer(answer: FromNode): void;
  /** Called when a search found nothing or a switch was postponed. */
  onNoChange(): void;
}

interface FoundLink {
  readonly link: MemberLink;
  readonly address: string;
  readonly isRestored: boolean;
}

export class LinkChoice {
  link: MemberLink | undefined;
  /** Why there is no connection. */
  problem: EngineError = noEndpoint("no endpoint has responded yet");
  readonly #options: LinkChoiceOptions;
  readonly #user: LinkUser;
  /** Address of the current or most recent connection. */
  #address = "";
  #clusterId: string | undefined;
  /** The highest revision reported by earlier connections. */
  #revision = 0;
  #unservedSince: number | undefined;
  #linkedAt = 0;
  /** The goal of the current search, as a string for easy comparison. */
  #goal = "";
  /** The current race, the backoff after it, or the wait for a switch. */
  #search: Pick<Timer, "cancel"> | undefined;
  #better: FoundLink | undefined;
  #pauseMs = 0;
  #stopWatching: (() => void) | undefined;
  #isClosed = false;

  constructor(options: LinkChoiceOptions, user: LinkUser) {
    this.#options = options;
    this.#user = user;
    this.#review();
  }

  /** Cluster ID of the latest connection, or "" before the first. */
  get clusterId(): string {
    return this.#clusterId ?? "";
  }

  /** The highest revision that this client has seen. */
  get revision(): number {
    return Math.max(this.#revision, this.link?.revision ?? 0);
  }

  /** How long the client has had no connection to a member with a leader, or -1 while it has one. */
  get unservedMs(): number {
    return this.#unservedSince === undefined ? -1 : this.#options.clock.now() - this.#unservedSince;
  }

  /** While true, no new writes should be sent. */
  get isMoving(): boolean {
    return this.#better !== undefined;
  }

  close(): void {
    this.#isClosed = true;
    this.#endSearch();
    this.#release();
  }

  /** Drops the connection as if it were lost. The next one uses fresh credentials if necessary. */
  drop(reason: string): void {
    this.#onLost(noEndpoint(reason));
  }

  /** Starts a new search if the connection or its leader has changed. */
  #review(): void {
    if (this.#isClosed) return;
    const { addresses, clock } = this.#options;
    const status = this.link?.status;
    if (status !== undefined) addresses.learn(status.members.members.flatMap((member) => member.clientAddresses));
    this.#unservedSince = status?.ready === true ? undefined : (this.#unservedSince ?? clock.now());
    const goal = `${status?.memberId} ${status?.ready} ${this.#candidates().join(" ")}`;
    if (goal === this.#goal) return;
    this.#goal = goal;
    this.#endSearch();
    // Keep backing off from a member that disconnects right after the handshake.
    if (clock.now() - this.#linkedAt > PAUSE_MS_MAX) this.#pauseMs = 0;
    this.#searchSoon();
  }

  #candidates(): readonly string[] {
    const { addresses, discovery = true } = this.#options;
    return this.#preferredAddresses().filter((address) => discovery || addresses.isGiven(address));
  }

  #preferredAddresses(): readonly string[] {
    const { addresses } = this.#options;
    if (this.link?.status.ready === true) return addresses.ofOtherLeader(this.link.status);
    // Try the most recent address last. Behind a load balancer, it may reach a different member
    // next time.
    return addresses.all.toSorted((one, other) => Number(one === this.#address) - Number(other === this.#address));
  }

  #searchSoon(): void {
    const { clock, random } = this.#options;
    if (this.#candidates().length === 0) return;
    const pauseMs = Math.min(this.#pauseMs, this.link?.status.ready === true ? LEADER_PAUSE_MS_MAX : PAUSE_MS_MAX);
    this.#pauseMs = nextBackoff(pauseMs, PAUSE_MS_MIN, LEADER_PAUSE_MS_MAX);
    // Jitter keeps the clients of a failed member from all reconnecting at once.
    this.#search = clock.setTimer(withJitter(pauseMs, random), () => this.#race());
  }

  #race(): void {
    const { clock, dial, connectTimeoutMs } = this.#options;
    const seenRevision = this.revision;
    this.#search = new LinkRace({
      clock,
      dial,
      seenRevision,
      addresses: this.#candidates(),
      timeoutMs: connectTimeoutMs,
      objection: (link, address) => this.#objection(link, address),
      onWon: (link, address) =>
        this.#onFound({ link, address, isRestored: this.#isForeign(link) || link.revision < seenRevision }),
      onFailed: (error) => {
        this.problem = error;
        this.#putOff();
      },
    });
  }

  #isForeign({ status }: MemberLink): boolean {
    return this.#clusterId !== undefined && status.clusterId !== this.#clusterId;
  }

  #objection(found: MemberLink, address: string): string | undefined {
    const isServed = this.link?.status.ready === true;
    // A departed member's address may have been reassigned.
    if (this.#isForeign(found) && (isServed || !this.#options.addresses.isGiven(address)))
      return "member belongs to a different cluster";
    if (this.link !== undefined && !found.status.ready) return "member has no leader";
    return isServed && found.status.role !== "leader" ? "member is not the leader" : undefined;
  }

  #onFound(found: FoundLink): void {
    if (this.link?.status.ready !== true || this.#user.canMove) return this.#use(found);
    this.#better = found;
    this.#search = this.#options.clock.setTimer(DRAIN_MS_MAX, () => this.#putOff());
  }

  #putOff(): void {
    this.#endSearch();
    this.#searchSoon();
    this.#user.onNoChange();
  }

  #endSearch(): void {
    this.#search?.cancel();
    this.#better?.link.close();
    this.#better = undefined;
  }

  #use({ link, address, isRestored }: FoundLink): void {
    this.#better = undefined;
    if (this.#release()) this.#user.onLinkLost(noEndpoint("client switched to another member"));
    const { memberId: member, clusterId: cluster } = link.status;
    if (isRestored)
      this.#log("warn", "cluster was restored or replaced", { cluster, revision: link.revision, seen: this.#revision });
    if (isRestored) this.#revision = 0;
    this.link = link;
    this.#address = address;
    this.#clusterId = cluster;
    this.#linkedAt = this.#options.clock.now();
    this.#unservedSince = Math.min(this.#unservedSince ?? this.#linkedAt, this.#linkedAt - (link.leaderlessMs ?? 0));
    this.#goal = "";
    const onSilent = (): void => this.#onLost(noEndpoint(`${address} stopped responding`));
    this.#stopWatching = watchSilence(link, this.#options, () => this.#user.isWaiting, onSilent);
    this.#log("info", "connected", { address, member, protocol: link.protocol });
    this.#review();
    this.#user.onLink(link, isRestored);
    link.listen({ onAnswer: (answer) => this.#onAnswer(answer), onEnd: (error) => this.#onLost(error) });
  }

  #onAnswer(answer: FromNode): void {
    if (answer.kind === "status") this.#review();
    this.#user.onAnswer(answer);
    if (this.#better !== undefined && this.#user.canMove) this.#use(this.#better);
  }

  #onLost(error: EngineError): void {
    this.problem = error;
    this.#release();
    this.#log("warn", "connection lost", { address: this.#address, reason: error.message });
    this.#review();
    this.#user.onLinkLost(error);
  }

  /** Returns false if there was no connection. */
  #release(): boolean {
    const { link } = this;
    this.#revision = this.revision;
    this.link = undefined;
    this.#stopWatching?.();
    link?.close();
    return link !== undefined;
  }

  #log(level: LogRecord["level"], message: string, fields: LogRecord["fields"]): void {
    this.#options.log({ level, message, fields });
  }
}
