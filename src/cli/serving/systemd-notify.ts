/**
 * Notifies systemd that the server is ready. Units with Type=notify wait for a datagram on
 * NOTIFY_SOCKET. Node.js has no Unix datagram sockets, so this delegates to systemd-notify, which
 * ships with systemd.
 */
import { execFile } from "node:child_process";
import type { World } from "../command.ts";
import type { ServerLog } from "./server-log.ts";

/** Timeout for systemd-notify, which only has to send one datagram. */
const TIMEOUT_MS = 10_000;

/**
 * No-op unless NOTIFY_SOCKET is set. Failures are logged, because without the notification systemd
 * kills the server after TimeoutStartSec.
 */
export function notifyReady({ environment }: World, log: ServerLog): void {
  const socket = environment["NOTIFY_SOCKET"];
  if (socket === undefined || socket === "") return;
  const { PATH = "" } = environment;
  execFile("systemd-notify", ["--ready"], { env: { PATH, NOTIFY_SOCKET: socket }, timeout: TIMEOUT_MS }, (error) => {
    if (error !== null) {
      const reason =
        (error as NodeJS.ErrnoException).code === "ENOENT" ? "there is no program systemd-notify" : error.message.trim();
      log.write("error", "systemd waits for the message that this server is ready, but it could not be sent", { reason });
    } else if (process.getuid?.() === 0) log.write("info", "systemd was told that this server is ready");
    else
      log.write(
        "info",
        "systemd was told that this server is ready; if the server does not run as root, systemd only listens with NotifyAccess=all in the unit",
      );
  });
}
