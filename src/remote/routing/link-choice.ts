/**
 * Keeps a client linked to the best member that it can reach. The leader is best, because a call
 * then needs no further hop. Next comes any member that has a leader, and last any member at all.
 * A link is given up for a better one only when that has answered.
 */
import type { LogRecord } from "../../client/options/engine-options.ts";
import type { EngineError } from "../../errors.ts";
import type { Timer } from "../../host/clock.ts";
import type { Random } from "../../host/random.ts";
import type { FromNode } from "../../node/context/boundary.ts";
import type { Addresses } from "./addresses.ts";
import { LinkRace } from "./link-race.ts";
import { noEndpoint, type Dial, type MemberLink } from "./link.ts";
import { watchSilence, type SilenceOptions } from "./silence.ts";

/** The pause between two searches doubles from the first value up to the second. */
const PAUSE_MS_MIN = 20;
const PAUSE_MS_MAX = 500;
/** While calls are served, the search for the leader can pause this long. */
const LEADER_PAUSE_MS_MAX = 30_000;
/** A move to the leader waits this long for the writes on the old link. Then it is put off. */
const DRAIN_MS_MAX = 250;

export interface LinkChoiceOptions extends SilenceOptions {
  readonly random: Random;
  readonly dial: Dial;
  readonly addresses: Addresses;
  log(record: LogRecord): void;
}

/** The one who sends calls over the chosen link. */
export interface LinkUser {
  /** Calls wait for answers. */
  readonly isWaiting: boolean;
  /** Nothing is under way that would suffer from a change of the link. */
  readonly canMove: boolean;
  /** There is a new link. `isRestored` says that its data do not continue what the client has seen. */
  onLink(link: MemberLink, isRestored: boolean): void;
  onLinkLost(error: EngineError): void;
  onAnswer(answer: FromNode): void;
  /** A search has found nothing, or a move was put off. */
  onNoChange(): void;
}

interface FoundLink {
  readonly link: MemberLink;
  readonly address: string;
  readonly isRestored: boolean;
}

export class LinkChoice {
  link: MemberLink | undefined;
  /** Says why there is no link. */
  problem: EngineError = noEndpoint("no endpoint has answered yet");
  readonly #options: LinkChoiceOptions;
  readonly #user: LinkUser;
  /** The address of the link, or of the last one. */
  #address = "";
  #clusterId: string | undefined;
  /** The newest revision that earlier links have told. */
  #revision = 0;
  #unservedSince: number | undefined;
  #linkedAt = 0;
  /** Names the goal of the search. It is a text, so that a change is easy to see. */
  #goal = "";
  /** The race, the pause after it, or the wait for a move. */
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

  /** The cluster of the last link, or "" before the first. */
  get clusterId(): string {
    return this.#clusterId ?? "";
  }

  /** The newest revision that this client has heard of. */
  get revision(): number {
    return Math.max(this.#revision, this.link?.revision ?? 0);
  }

  /** How long there has been no link to a member that has a leader. It is -1 while there is one. */
  get unservedMs(): number {
    return this.#unservedSince === undefined ? -1 : this.#options.clock.now() - this.#unservedSince;
  }

  /** While this is true, no further writes should be sent. */
  get isMoving(): boolean {
    return this.#better !== undefined;
  }

  close(): void {
    this.#isClosed = true;
    this.#endSearch();
    this.#release();
  }

  /** Gives the link up as if it were lost. The next one is made with new credentials, if need be. */
  drop(reason: string): void {
    this.#onLost(noEndpoint(reason));
  }

  /** Begins another search if the link or its leader has changed. */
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
    // A member that greets and then hangs up must not be dialled without a pause.
    if (clock.now() - this.#linkedAt > PAUSE_MS_MAX) this.#pauseMs = 0;
    this.#searchSoon();
  }

  #candidates(): readonly string[] {
    const { addresses } = this.#options;
    if (this.link?.status.ready === true) return addresses.ofOtherLeader(this.link.status);
    // The last address comes last. Behind a load balancer it can lead to another member next time.
    return addresses.all.toSorted((one, other) => Number(one === this.#address) - Number(other === this.#address));
  }

  #searchSoon(): void {
    const { clock, random } = this.#options;
    if (this.#candidates().length === 0) return;
    const pauseMs = Math.min(this.#pauseMs, this.link?.status.ready === true ? LEADER_PAUSE_MS_MAX : PAUSE_MS_MAX);
    this.#pauseMs = Math.max(PAUSE_MS_MIN, 2 * pauseMs);
    // The random part keeps the clients of a lost member from coming back all at once.
    this.#search = clock.setTimer(pauseMs * (0.5 + random.uint32() / 2 ** 33), () => this.#race());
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
    // The address of a member that is gone may belong to anybody by now.
    if (this.#isForeign(found) && (isServed || !this.#options.addresses.isGiven(address))) return "it belongs to another cluster";
    if (this.link !== undefined && !found.status.ready) return "it has no leader";
    return isServed && found.status.role !== "leader" ? "it does not lead" : undefined;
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
    if (this.#release()) this.#user.onLinkLost(noEndpoint("the client has turned to another member"));
    const { memberId: member, clusterId: cluster } = link.status;
    if (isRestored)
      this.#log("warn", "the cluster was restored or replaced", { cluster, revision: link.revision, seen: this.#revision });
    if (isRestored) this.#revision = 0;
    this.link = link;
    this.#address = address;
    this.#clusterId = cluster;
    this.#linkedAt = this.#options.clock.now();
    this.#unservedSince = Math.min(this.#unservedSince ?? this.#linkedAt, this.#linkedAt - (link.leaderlessMs ?? 0));
    this.#goal = "";
    const onSilent = (): void => this.#onLost(noEndpoint(`${address} has fallen silent`));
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
    this.#log("warn", "the connection is lost", { address: this.#address, reason: error.message });
    this.#review();
    this.#user.onLinkLost(error);
  }

  /** Returns false if there was no link. */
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
