/** Keeps a bug, such as a failed assertion, in an event listener of an HTTP/1.1 connection from crashing the process. */
import type { Duplex } from "node:stream";

/** Wraps a listener so that an exception is reported and destroys the socket. */
export function withFaultBarrier<Args extends unknown[]>(
  socket: Duplex,
  onFault: ((error: unknown, path: string) => void) | undefined,
  listener: (...args: Args) => void,
): (...args: Args) => void {
  return (...args) => {
    try {
      listener(...args);
    } catch (error) {
      socket.destroy();
      onFault?.(error, "");
    }
  };
}
