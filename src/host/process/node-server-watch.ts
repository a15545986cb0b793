/** Notices that the application has begun to accept connections, for which Node.js 20 has no event. */
import type { Undo } from "../async/cancellation.ts";
import { SERVER_POLL_MS } from "../limits.ts";

/** Calls back once if this thread listens on a TCP port within `timeoutMs`. It does not keep the process alive. */
export function watchForServer(timeoutMs: number, onListening: () => void): Undo {
  const until = performance.now() + timeoutMs;
  const timer = setInterval(() => {
    const isListening = process.getActiveResourcesInfo?.().includes("TCPServerWrap");
    if (isListening || performance.now() >= until) clearInterval(timer);
    if (isListening) onListening();
  }, SERVER_POLL_MS);
  timer.unref?.();
  return () => clearInterval(timer);
}
