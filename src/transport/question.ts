/**
 * Sends a member a single request on a dedicated connection. A joining node uses this because it
 * has no peer connections yet. The member responds immediately and closes the connection.
 */
import { EngineError } from "../errors.ts";
import type { MemberPlace } from "../host/address.ts";
import { PeerConnection } from "./connection.ts";
import { decodeControl, encodeQuestion } from "./hello.ts";
import type { LinkContext } from "./outgoing-link.ts";
import { dial, isTlsOptional, type DialTarget, type DialTls } from "./peer-tls.ts";
import { explainClosed } from "./socket-problem.ts";

/**
 * Maximum response size. It may list 64 members, each with a name and an address of 1,024
 * characters, at up to three bytes per character.
 */
const ANSWER_BYTES_MAX = 1 << 20;

/** Resolves with the response. Rejects with UNAVAILABLE if none arrives in time. */
export function askPlaces(context: LinkContext, places: readonly MemberPlace[], question: Uint8Array): Promise<Uint8Array> {
  const { random, resolver } = context;
  const targets = places.flatMap((place): readonly DialTarget[] =>
    "path" in place ? [place] : resolver.addresses(place.host).map((ip) => ({ ip, ...place })),
  );
  // Pick one address at random, because the requester retries.
  const target = targets[random.uint32() % Math.max(1, targets.length)];
  const hosts = places.flatMap((place) => ("host" in place ? [place.host] : []));
  if (target === undefined) {
    return Promise.reject(unavailable(`${hosts.join(", ")} has not been resolved yet`));
  }
  const tls = context.tls();
  const answer = askOnce(context, { target, hosts, tls }, question);
  return isTlsOptional(tls) ? answer.catch(() => askOnce(context, { target, hosts, tls: undefined }, question)) : answer;
}

function askOnce(
  { clock, limits, resolver }: LinkContext,
  { target, hosts, tls }: { readonly target: DialTarget; readonly hosts: readonly string[]; readonly tls: DialTls | undefined },
  question: Uint8Array,
): Promise<Uint8Array> {
  return new Promise((resolve, reject) => {
    const socket = dial(target, tls, () => connection.sendControl(encodeQuestion(question)));
    const timer = clock.setTimer(limits.handshakeTimeoutMs, () =>
      connection.close(`no response within ${limits.handshakeTimeoutMs} ms`),
    );
    const connection: PeerConnection = new PeerConnection(
      socket,
      { ...limits, handshakeFrameBytesMax: ANSWER_BYTES_MAX },
      {
        onFrame: (lane, body) => {
          const control = lane === "control" ? decodeControl(body) : undefined;
          if (control?.kind === "answer") resolve(control.bytes);
          connection.close("the peer sent no response");
        },
        onClosed: (reason) => {
          timer.cancel();
          // Has no effect if a response has arrived.
          for (const host of hosts) resolver.refresh(host);
          reject(unavailable(explainClosed(reason, tls !== undefined)));
        },
      },
    );
  });
}

function unavailable(reason: string): EngineError {
  return new EngineError("UNAVAILABLE", reason, { reason: "noEndpoint" });
}
