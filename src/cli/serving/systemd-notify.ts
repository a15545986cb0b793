/**
 * Tells systemd that the server is ready. Units with Type=notify wait for a datagram at the socket
 * that NOTIFY_SOCKET names. Node.js has no such sockets. So the program systemd-notify, which
 * comes with systemd, sends the datagram.
 */
import { execFile } from "node:child_process";
import type { World } from "../command.ts";
import type { ServerLog } from "./server-log.ts";

/** systemd-notify only sends one datagram. It is stopped if it takes longer than this. */
const TIMEOUT_MS = 10_000;

/**
 * Does nothing if NOTIFY_SOCKET is not set. An error is logged, because without the message
 * systemd ends the server after TimeoutStartSec.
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
