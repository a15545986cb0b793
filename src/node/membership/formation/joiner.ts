/**
 * A new node's side of the join protocol (join-requests.ts). It contacts all addresses at once, each at its own pace,
 * so that those of dead replicas do not delay the one that leads to the cluster.
 */
import { spellerOf } from "../../../errors.ts";
import { assert } from "../../../core/assert.ts";
import { FEATURE_LEVEL, isSupportedLevel } from "../../../core/feature-levels.ts";
import { nextBackoff } from "../../../host/time/backoff.ts";
import type { Timer } from "../../../host/time/clock.ts";
import type { NodeContext } from "../../context/node-context.ts";
import { decodeJoinResponse, encodeJoinRequest, type JoinRequest, type JoinResponse } from "../../frames/join-frames.ts";
import { JOIN_RETRY_MS } from "../../limits.ts";
import type { PeerProblems } from "../peer-problems.ts";
import { REJECTED_PEER_BACKOFF_MS } from "../../../transport/limits.ts";
import { initialRecord } from "../identity/identity.ts";
import { featureLevelError } from "../../../storage/storage-errors.ts";
import { otherProblem, problemOf, type ConnectionProblem } from "../../../transport/connection-problem.ts";

/**
 * Retry delay after a join request is rejected. A joining node also waits this long before logging
 * that there is no leader.
 */
const JOIN_REJECTED_RETRY_MS = REJECTED_PEER_BACKOFF_MS;

export type JoinedResponse = JoinResponse & { readonly kind: "joined" };

/** One of the addresses that this node was given. */
interface Contact {
  readonly origin: string;
  /** Where the current request goes: the origin, or the leader that it has redirected to. */
  address: string;
  /** The last delay after no response, and after a response that said to wait. */
  backoffMs: number;
  waitMs?: number;
  timer: Timer | undefined;
  loggedReason?: string;
  /** Whether its last response said that it waits to join too. */
  isJoining?: boolean;
}

/** Repeats the join request until the cluster admits this node. */
export class Joiner {
  readonly #context: NodeContext;
  readonly #peerProblems: PeerProblems;
  readonly #onJoined: (joined: JoinedResponse) => void;
  #request: JoinRequest;
  readonly #contacts: readonly Contact[];
  readonly #startedAt: number;
  #respondedAt = Number.NEGATIVE_INFINITY;
  #loggedAt = Number.NEGATIVE_INFINITY;
  #isClosed = false;

  constructor(context: NodeContext, peerProblems: PeerProblems, onJoined: (joined: JoinedResponse) => void) {
    this.#context = context;
    this.#peerProblems = peerProblems;
    this.#onJoined = onJoined;
    const { identity, options } = context;
    const { name } = identity;
    assert(identity.phase !== "active", "an active member never joins again");
    this.#request = {
      record: initialRecord(identity, options.peer?.advertise ?? "", !options.staysLearner),
      replaces: options.replacesLostDisk,
      lost: [],
      featureLevel: FEATURE_LEVEL,
      isDiscovered: options.discovered !== undefined,
      clusterId: options.discovered?.clusterId,
      isLedgerStale: options.discovered?.isLedgerStale || undefined,
    };
    const otherAddresses = Object.entries(options.bootstrap ?? identity.bootstrap ?? {}).flatMap(([otherName, address]) =>
      otherName === name ? [] : [address],
    );
    const addresses = new Set([...(options.join.length > 0 ? options.join : otherAddresses), ...(identity.removedFrom ?? [])]);
    this.#contacts = [...addresses].map((address) => ({ origin: address, address, backoffMs: 0, timer: undefined }));
    this.#startedAt = context.environment.clock.now();
    for (const contact of this.#contacts) this.#sendRequest(contact);
  }

  close(): void {
    this.#isClosed = true;
    for (const { timer } of this.#contacts) timer?.cancel();
  }

  #sendRequest(contact: Contact): void {
    const { transport, defer, environment, options } = this.#context;
    const { address } = contact;
    const onResponse = (response: JoinResponse | undefined, problem: ConnectionProblem): void =>
      defer(() => this.#onResponse(contact, response, problem));
    transport?.sendRequest?.(address, encodeJoinRequest(this.#request)).then(
      (bytes) => onResponse(decodeJoinResponse(bytes), otherProblem("unrecognized response")),
      (error: unknown) => onResponse(undefined, problemOf(error)),
    );
    contact.timer = environment.clock.setTimer(options.heartbeatMs / 5, () => this.#followUp(contact, address));
  }

  /**
   * Repeats the request without waiting for the first response. With a distant leader, the change
   * has often committed by the time this request arrives, which saves the round trips of a later
   * connection.
   */
  #followUp(contact: Contact, address: string): void {
    const { transport, defer } = this.#context;
    transport?.sendRequest?.(address, encodeJoinRequest(this.#request)).then(
      (bytes) => {
        const response = decodeJoinResponse(bytes);
        if (response?.kind === "joined") defer(() => this.#onResponse(contact, response, otherProblem("")));
      },
      () => {}, // The first request reports problems.
    );
  }

  #onResponse(contact: Contact, response: JoinResponse | undefined, problem: ConnectionProblem): void {
    if (this.#isClosed) return;
    const { environment, options } = this.#context;
    const { heartbeatMs } = options;
    const { address } = contact;
    const now = environment.clock.now();
    contact.isJoining = response?.kind === "wait" && response.isJoining === true;
    const deadlock = this.#describeDeadlock(now);
    this.#peerProblems.onJoinAttempt(address, response === undefined ? problem : (deadlock ?? describeObstacle(response)));
    if (deadlock !== undefined) this.#logReason(contact, deadlock.message);
    if (response !== undefined) this.#respondedAt = now;
    switch (response?.kind) {
      case "joined": {
        this.close();
        const { featureLevel } = response.initialBase.configuration;
        if (isSupportedLevel(featureLevel)) return this.#onJoined(response);
        return this.#context.fail(featureLevelError(`the cluster at ${address}`, featureLevel));
      }
      case "lost":
        this.#request = { ...this.#request, lost: response.lost };
        return this.#retryIn(contact, heartbeatMs / 10, address);
      case "redirect":
        return this.#retryIn(contact, heartbeatMs / 10, response.address);
      case "wait":
        // Stay quiet at first, because an election takes a moment.
        if (response.reason !== undefined && now > this.#startedAt + JOIN_REJECTED_RETRY_MS)
          this.#logReason(contact, response.reason);
        // A leader that is admitting this node usually needs only a few milliseconds.
        contact.waitMs = nextBackoff(contact.waitMs ?? 0, heartbeatMs / 10, heartbeatMs);
        return this.#retryIn(contact, contact.waitMs);
      case "rejected":
        this.#logReason(contact, response.reason);
        return this.#retryIn(contact, JOIN_REJECTED_RETRY_MS);
      case undefined: {
        // Replicas start together, so the discovered member is often just about to listen. A DNS name
        // leads to another replica at each attempt.
        const maxMs =
          options.discovered === undefined ? JOIN_RETRY_MS : Math.min(JOIN_RETRY_MS, heartbeatMs * this.#contacts.length);
        contact.backoffMs = options.discovered === undefined ? maxMs : nextBackoff(contact.backoffMs, heartbeatMs / 20, maxMs);
        const quietUntil = Math.max(
          this.#respondedAt + 2 * JOIN_REJECTED_RETRY_MS,
          this.#startedAt + (options.discovered === undefined ? 0 : JOIN_RETRY_MS),
        );
        if (now >= quietUntil) this.#logReason(contact, problem.message);
        this.#retryIn(contact, contact.backoffMs);
      }
    }
  }

  /** Members that all list each other would wait in silence. At first, a contact may be about to be admitted. */
  #describeDeadlock(now: number): ConnectionProblem | undefined {
    if (now <= this.#startedAt + JOIN_REJECTED_RETRY_MS || !this.#contacts.every(({ isJoining }) => isJoining)) return undefined;
    const spell = spellerOf(this.#context.options);
    return otherProblem(
      `every address in ${spell("join")} is itself waiting to join, so no cluster can form unless one of them lists a member. ` +
        `For a new cluster, start one member on an empty directory with ${spell("bootstrap", true)} instead of ${spell("join")}`,
    );
  }

  #retryIn(contact: Contact, delayMs: number, address = contact.origin): void {
    contact.address = address;
    contact.timer?.cancel();
    const { clock } = this.#context.environment;
    contact.timer = clock.setTimer(delayMs, () => this.#sendRequest(contact));
  }

  /** Logs why this node has not joined yet, unless that is the last reason that was logged for any contact. */
  #logReason(contact: Contact, reason: string): void {
    const { identity, log, wake, environment } = this.#context;
    const now = environment.clock.now();
    if (this.#contacts.some(({ loggedReason }) => loggedReason === reason)) return;
    if (this.#contacts.length > 1 && now < this.#loggedAt + JOIN_RETRY_MS) return;
    contact.loggedReason = reason;
    this.#loggedAt = now;
    log("warn", "this node has not joined its cluster yet", { name: identity.name, contacted: contact.address, reason });
    wake();
  }
}

/** A follower cannot admit the node, so reaching only followers is as bad as reaching nobody. */
function describeObstacle(response: JoinResponse): ConnectionProblem | undefined {
  if (response.kind === "rejected") return { code: "joinRejected", message: `it does not admit this node: ${response.reason}` };
  return response.kind === "redirect" ? otherProblem(`it redirects to the leader at ${response.address}`) : undefined;
}
