/**
 * Rejects peers of 1.0.0-rc.4, which apply some commands differently. Their handshake equals that of 1.0.0-rc.5, with feature
 * level 1, so this member asks each such peer for its diagnostics, which name the version. Until the response, it sends the
 * peer nothing else, and holds back the peer's frames.
 *
 * Both releases ignore the request of a member that their log does not list yet, and need that member's entries if it leads:
 *
 *   1. A sends the request, and a link check behind it. B echoes the check, but does not respond.
 *   2. That happens again a heartbeat later, so the response is not merely behind the echo.
 *   3. A replicates to B, and accepts its replies. It still holds back B's writes and reads, so B serves no caller.
 *   4. B learns of A, and responds.
 *
 * This file goes when the previous release supports level 2.
 */
import { FEATURE_LEVEL_MIN } from "../../../core/feature-levels.ts";
import type { MemberId } from "../../../core/raft/configuration.ts";
import { decodeRaftMessage } from "../../../transport/message-codec.ts";
import type { Hello, Lane, TransportEvents } from "../../../transport/transport.ts";
import type { PolledComponent } from "../../context/node-component.ts";
import type { NodeContext } from "../../context/node-context.ts";
import {
  diagnosticsRequestFrame,
  diagnosticsResponseFrame,
  FRAME_DIAGNOSTICS_RESPONSE,
} from "../../frames/diagnostics-frames.ts";
import { FRAME_LINK_CHECK, linkCheckFrame } from "../../frames/member-frames.ts";
import { FRAME_FORWARD, FRAME_SNAPSHOT_ACK } from "../../frames/peer-frames.ts";
import { formatHandshakeRejection } from "../../../transport/handshake-rejection.ts";

const REJECTED_VERSION = "1.0.0-rc.4";
/** Further frames are dropped, as on a full connection. */
const HELD_BYTES_MAX = 8 << 20;
const HELD_FRAMES_MAX = 1_000;

/** One run of a peer that has not named an acceptable version. */
interface UncheckedPeer {
  readonly hello: Hello;
  readonly held: { readonly lane: Lane; readonly bytes: Uint8Array }[];
  heldBytes: number;
  firstEchoAt: number | undefined;
  /** Whether it has shown that it does not know this member. */
  isCatchingUp: boolean;
}

export class VersionCheck implements PolledComponent {
  readonly #context: NodeContext;
  readonly #onRejected: () => void;
  readonly #unchecked = new Map<MemberId, UncheckedPeer>();
  readonly #checked = new Map<MemberId, { readonly bootId: number; readonly version: string }>();
  #dueAt = 0;

  /** `onRejected` disconnects the peers that checkHello() now rejects. */
  constructor(context: NodeContext, onRejected: () => void) {
    this.#context = context;
    this.#onRejected = onRejected;
  }

  /** Returns the reason for rejecting a peer that is known to run the rejected version. */
  checkHello({ memberId, bootId, name }: Hello): string | undefined {
    const checked = this.#checked.get(memberId);
    if (checked?.bootId !== bootId || checked.version !== REJECTED_VERSION) return undefined;
    return formatHandshakeRejection(
      "level",
      `${name} runs d-engine ${REJECTED_VERSION}, which cannot share a cluster with a later version: ` +
        "stop all members, and then upgrade them",
    );
  }

  /** Called with each accepted handshake. */
  onHello(hello: Hello): void {
    const { memberId, bootId, featureLevel } = hello;
    if (this.#unchecked.get(memberId)?.hello.bootId === bootId) return;
    this.#unchecked.delete(memberId);
    if (featureLevel > FEATURE_LEVEL_MIN || this.#checked.get(memberId)?.bootId === bootId) return;
    this.#unchecked.set(memberId, { hello, held: [], heldBytes: 0, firstEchoAt: undefined, isCatchingUp: false });
  }

  /** Forgets all other peers, whose connections are closed. */
  retain(peers: readonly { readonly id: MemberId }[]): void {
    for (const known of [this.#unchecked, this.#checked])
      for (const peer of known.keys()) if (!peers.some(({ id }) => id === peer)) known.delete(peer);
  }

  canSend(peer: MemberId): boolean {
    return this.#unchecked.size === 0 || (this.#unchecked.get(peer)?.isCatchingUp ?? true);
  }

  /** Returns the transport's events, with the check in front of them. */
  guard(events: TransportEvents): TransportEvents {
    return {
      ...events,
      onUp: (peer, hello) => {
        if (this.#unchecked.has(peer)) this.#ask(peer);
        events.onUp(peer, hello);
      },
      onFrame: (from, lane, bytes) => {
        const peer = this.#unchecked.size === 0 ? undefined : this.#unchecked.get(from);
        if (peer === undefined || (peer.isCatchingUp && isReply(bytes, from))) events.onFrame(from, lane, bytes);
        else if (bytes[0] === FRAME_DIAGNOSTICS_RESPONSE) this.#onResponse(peer, bytes, events);
        else if (bytes[0] === FRAME_LINK_CHECK && linkCheckFrame.decode(bytes)?.step === "echo") this.#onEcho(peer);
        else hold(peer, lane, bytes);
      },
    };
  }

  isIdle(): boolean {
    return this.#unchecked.size === 0;
  }

  deadline(): number {
    return this.#dueAt;
  }

  poll(_raft: unknown, now: number): void {
    if (now < this.#dueAt) return;
    this.#dueAt = now + this.#context.options.heartbeatMs;
    for (const peer of this.#unchecked.keys()) this.#ask(peer);
  }

  #ask(peer: MemberId): void {
    const { transport, bootId } = this.#context;
    // No call has this ID, and no sample or event is this new.
    const request = diagnosticsRequestFrame.encode({ bootId, request: -1, sinceMs: Number.MAX_SAFE_INTEGER });
    if (transport?.send(peer, "urgent", request) === true)
      transport.send(peer, "urgent", linkCheckFrame.encode({ step: "request" }));
  }

  #onEcho(peer: UncheckedPeer): void {
    const { environment, options } = this.#context;
    const now = environment.clock.now();
    peer.firstEchoAt ??= now;
    peer.isCatchingUp = now - peer.firstEchoAt >= options.heartbeatMs && this.checkHello(peer.hello) === undefined;
  }

  #onResponse(peer: UncheckedPeer, frame: Uint8Array, events: TransportEvents): void {
    const { hello, held } = peer;
    const version = diagnosticsResponseFrame.decode(frame)?.report.version;
    if (version === undefined) return;
    const { memberId, bootId } = hello;
    this.#checked.set(memberId, { bootId, version });
    if (version === REJECTED_VERSION) {
      peer.isCatchingUp = false;
      return this.#onRejected();
    }
    this.#unchecked.delete(memberId);
    // The components send again what they could not send when the connection came up.
    events.onUp(memberId, hello);
    for (const { lane, bytes } of held) events.onFrame(memberId, lane, bytes);
  }
}

function hold(peer: UncheckedPeer, lane: Lane, bytes: Uint8Array): void {
  if (peer.held.length >= HELD_FRAMES_MAX || peer.heldBytes + bytes.byteLength > HELD_BYTES_MAX) return;
  peer.held.push({ lane, bytes });
  peer.heldBytes += bytes.byteLength;
}

function isReply(frame: Uint8Array, from: MemberId): boolean {
  if (frame[0]! >= FRAME_FORWARD) return frame[0] === FRAME_SNAPSHOT_ACK;
  const kind = decodeRaftMessage(frame, { from, to: from })?.kind;
  return kind === "AppendEntriesReply" || kind === "HeartbeatReply" || kind === "RequestVoteReply";
}
