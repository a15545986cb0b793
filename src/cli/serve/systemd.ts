/** Reports the server's readiness to systemd. */
import type { ProcessIo } from "../command.ts";
import type { ServerLog } from "./server-log.ts";

/** Timeout for systemd-notify, which only has to send one datagram. */
const SYSTEMD_NOTIFY_TIMEOUT_MS = 10_000;

/**
 * Notifies systemd that the server is ready. Units with Type=notify wait for a datagram on
 * NOTIFY_SOCKET. Node.js has no Unix datagram sockets, so this delegates to systemd-notify, which
 * ships with systemd.
 * No-op unless NOTIFY_SOCKET is set. Failures are logged, because without the notification systemd
 * kills the server after TimeoutStartSec.
 */
export function notifyReady({ environment }: ProcessIo, log: ServerLog): void {
  const socket = environment["NOTIFY_SOCKET"];
  if (socket === undefined || socket === "") return;
  const { PATH = "" } = environment;
  const options = { env: { PATH, NOTIFY_SOCKET: socket }, timeout: SYSTEMD_NOTIFY_TIMEOUT_MS };
  process.getBuiltinModule("node:child_process").execFile("systemd-notify", ["--ready"], options, (error) => {
    const caveat = process.getuid?.() === 0 ? "" : "; a server that does not run as root requires NotifyAccess=all in its unit";
    if (error === null) return log.write("info", `notified systemd of readiness${caveat}`);
    const reason = error.code === "ENOENT" ? "systemd-notify not found" : error.message.trim();
    /**
     * @message failed to notify systemd of readiness
     * systemd will consider the start failed. Install `systemd-notify`, and set `NotifyAccess=all` in the unit.
     */
    log.write("error", "failed to notify systemd of readiness", { reason });
  });
}
