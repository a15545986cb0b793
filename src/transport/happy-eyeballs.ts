/**
 * Finds another way to a peer while a dial hangs, as Happy Eyeballs does (RFC 8305). A scout is a bare TCP connection, so a peer
 * never sees two handshakes, of which the later would replace the earlier.
 */
import type { Socket } from "node:net";
import type { Clock } from "../host/clock.ts";
import { SCOUTS_MAX } from "./limits.ts";
import { dial, type DialTarget } from "./peer-tls.ts";

/** The head start of a dial over the scouts to a peer's other addresses. Short, because a scout that loses costs only a SYN. */
const SCOUT_DELAY_MS = 25;

/** Calls `onFound` if one of the alternatives accepts a connection before `socket` has connected. Returns a function that cancels. */
export function sendScouts(
  clock: Clock,
  socket: Socket,
  alternatives: readonly DialTarget[],
  onFound: (target: DialTarget) => void,
): () => void {
  if (alternatives.length === 0 || !socket.connecting) return () => {};
  let scouts: readonly Socket[] = [];
  const timer = clock.setTimer(SCOUT_DELAY_MS, () => {
    scouts = alternatives.slice(0, SCOUTS_MAX).map((target) =>
      dial(target, undefined, () => {
        cancel();
        if (socket.connecting) onFound(target);
      }).on("error", () => {}),
    );
  });
  const cancel = (): void => {
    timer.cancel();
    socket.off("connect", cancel).off("close", cancel);
    for (const scout of scouts) scout.destroy();
  };
  socket.on("connect", cancel).on("close", cancel);
  return cancel;
}
