/**
 * Sends a member a single request on a dedicated connection. A joining node uses this because it
 * has no peer connections yet. The member responds immediately and closes the connection.
 */
import type { Socket } from "node:net";
import { hostsOf, type MemberEndpoint } from "../host/network/address.ts";
import { PeerConnection } from "./peer-connection.ts";
import { decodeControl, encodeControlRequest } from "./control-frames.ts";
import { toDialTargets, type PeerContext } from "./outbound-connection.ts";
import { dial, usesJoinKey, type DialTarget, type DialTls } from "./peer-tls.ts";
import { explainClosed } from "./socket-errors.ts";
import { ADDRESS_PROBES_MAX } from "./limits.ts";
import { probeAlternatives } from "./happy-eyeballs.ts";
import { PeerRequestError, problemOf } from "./connection-problem.ts";

/**
 * Maximum size of a response to a bootstrap or join request. It may list 64 members, each with a
 * name and an address of 1,024 characters, at up to three bytes per character.
 */
const PEER_RESPONSE_BYTES_MAX = 1 << 20;

export type RequestContext = Pick<PeerContext, "clock" | "random" | "limits" | "resolver" | "tls" | "mayUsePlaintext">;

/** Resolves with the response. Rejects with a PeerRequestError if none arrives in time. */
export function sendPeerRequest(
  context: RequestContext,
  endpoints: readonly MemberEndpoint[],
  request: Uint8Array,
): Promise<Uint8Array> {
  const { random, resolver } = context;
  const targets = toDialTargets(resolver, endpoints);
  const hosts = hostsOf(endpoints);
  if (targets.length === 0)
    return Promise.reject(new PeerRequestError({ code: "unresolved", message: `${hosts.join(", ")} has not been resolved yet` }));
  // Start at a random address, because the requester retries.
  const first = random.uint32() % targets.length;
  const send = (target: DialTarget, others: readonly DialTarget[]): Promise<Uint8Array> =>
    new Promise((resolve, reject) => {
      let isReplaced = false;
      const replaceWith = (next: DialTarget): void => {
        if (!isReplaced) resolve(send(next, others.toSpliced(others.indexOf(next), 1)));
        isReplaced = true;
      };
      const onDial = (socket: Socket): void => {
        probeAlternatives(context.clock, socket, others, (found) => {
          replaceWith(found);
          socket.destroy();
        });
        socket.once("error", ({ syscall }: NodeJS.ErrnoException) => {
          if (syscall === "connect" && others.length > 0) replaceWith(others[0]!);
        });
      };
      sendToTarget(context, { target, hosts, onDial }, request).then(resolve, reject);
    });
  return send(targets[first]!, [...targets.slice(first + 1), ...targets.slice(0, first)].slice(0, ADDRESS_PROBES_MAX));
}

interface Destination {
  readonly target: DialTarget;
  /** The names to resolve again afterward. */
  readonly hosts: readonly string[];
  readonly onDial?: (socket: Socket) => void;
}

/** Like sendPeerRequest(), for one resolved address. */
export function sendToTarget(context: RequestContext, destination: Destination, request: Uint8Array): Promise<Uint8Array> {
  const tls = context.tls();
  const response = sendOnce(context, { ...destination, tls }, request);
  if (!context.mayUsePlaintext()) return response;
  return response.catch((tlsError: unknown) =>
    sendOnce(context, { ...destination, tls: undefined }, request).catch((error: unknown) => {
      throw problemOf(tlsError).code === "joinKey" ? tlsError : error;
    }),
  );
}

function sendOnce(
  { clock, limits, resolver }: RequestContext,
  { target, hosts, tls, onDial }: Destination & { readonly tls: DialTls | undefined },
  request: Uint8Array,
): Promise<Uint8Array> {
  return new Promise((resolve, reject) => {
    const socket = dial(target, tls, () => connection.sendControl(encodeControlRequest(request)));
    onDial?.(socket);
    const timer = clock.setTimer(limits.handshakeTimeoutMs, () =>
      connection.close(`no response within ${limits.handshakeTimeoutMs} ms`),
    );
    const responseLimits = { ...limits, maxHandshakeFrameBytes: PEER_RESPONSE_BYTES_MAX };
    const connection: PeerConnection = new PeerConnection(socket, responseLimits, {
      onFrame: (lane, body) => {
        const control = lane === "control" ? decodeControl(body) : undefined;
        if (control?.kind === "response") resolve(control.bytes);
        connection.close("the peer sent no response");
      },
      onClosed: (reason, cause) => {
        timer.cancel();
        for (const host of hosts) resolver.refresh(host);
        const problem = explainClosed(reason, cause, { isTlsHandshake: tls !== undefined, hasJoinKey: usesJoinKey(tls) });
        // Rejecting has no effect if a response has arrived.
        reject(new PeerRequestError(problem));
      },
    });
  });
}
