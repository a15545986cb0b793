/**
 * Finds another way to a peer while a dial hangs, as Happy Eyeballs does (RFC 8305). Its other addresses are probed with bare TCP
 * connections, so the peer never sees two handshakes, of which the later would replace the earlier.
 */
import type { Socket } from "node:net";
import type { Clock } from "../host/time/clock.ts";
import { ADDRESS_PROBES_MAX } from "./limits.ts";
import { dial, type DialTarget } from "./peer-tls.ts";

/** The head start of a dial over the probes of a peer's other addresses. Short, because a probe that loses costs only a SYN. */
const PROBE_DELAY_MS = 25;

/** Calls `onFound` if one of the alternatives accepts a connection before `socket` does. Returns a function that cancels. */
export function probeAlternatives(
  clock: Clock,
  socket: Socket,
  alternatives: readonly DialTarget[],
  onFound: (target: DialTarget) => void,
): () => void {
  if (alternatives.length === 0 || !socket.connecting) return () => {};
  let probes: readonly Socket[] = [];
  const timer = clock.setTimer(PROBE_DELAY_MS, () => {
    probes = alternatives.slice(0, ADDRESS_PROBES_MAX).map((target) =>
      dial(target, undefined, () => {
        cancel();
        if (socket.connecting) onFound(target);
      }).on("error", () => {}),
    );
  });
  const cancel = (): void => {
    timer.cancel();
    socket.off("connect", cancel).off("close", cancel);
    for (const probe of probes) probe.destroy();
  };
  socket.on("connect", cancel).on("close", cancel);
  return cancel;
}
