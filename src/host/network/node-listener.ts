/**
 * Opens listeners, with the same rules for clients, metrics and peers:
 *
 * * 0.0.0.0 and [::] mean all local addresses, both IPv4 and IPv6, as in Go.
 * * localhost means both 127.0.0.1 and ::1, because a client given "localhost" may use either.
 * * Any other name means one of its addresses.
 */
import { lstatSync, unlinkSync } from "node:fs";
import type { AddressInfo, ListenOptions, Server } from "node:net";
import { networkInterfaces } from "node:os";
import { connectTcp, isIP, lookup } from "../node-builtins.ts";
import { openExclusively } from "../files/node-exclusive-open.ts";
import { invalidArgument } from "../../errors.ts";
import { isWildcard, type Address } from "./address.ts";

/** Number of ports to try when any port will do. A port that is free on one address may be in use on the other. */
const EPHEMERAL_PORT_ATTEMPTS_MAX = 20;
/** Error codes for an address that is not local, or for a host without IPv6. */
const ADDRESS_UNAVAILABLE_ERRORS: ReadonlySet<string | undefined> = new Set(["EADDRNOTAVAIL", "EAFNOSUPPORT"]);

export interface BoundServers<S extends Server> {
  readonly servers: readonly S[];
  /** The requested or OS-assigned port, or 0 for a Unix socket. */
  readonly port: number;
}

export interface SharingOptions {
  /** If true, the port is not shared with other node:cluster processes. */
  readonly exclusive?: boolean;
  /** If true, other threads and processes may listen on the same port. */
  readonly reusePort?: boolean;
}

/**
 * Listens on a Unix socket, or on an address with one server per IP address that its host denotes.
 * On failure no server is left listening, and it rejects with the OS error, or with
 * INVALID_ARGUMENT if Node.js denies this process permission to listen.
 */
export async function listenAt<S extends Server>(
  create: () => S,
  endpoint: Address | { readonly path: string },
  options: SharingOptions = {},
): Promise<BoundServers<S>> {
  if ("path" in endpoint) return { servers: [await listenOnSocket(create(), endpoint.path)], port: 0 };
  const hosts = await resolveHosts(endpoint.host);
  for (let attempt = 1; ; attempt += 1) {
    try {
      return await listenOnce(create, { hosts, port: endpoint.port }, options);
    } catch (error) {
      const isPortCollision = endpoint.port === 0 && (error as NodeJS.ErrnoException).code === "EADDRINUSE";
      if (!isPortCollision || attempt === EPHEMERAL_PORT_ATTEMPTS_MAX) throw error;
    }
  }
}

/**
 * On macOS, a socket with a full backlog refuses connections like a stale one, so its server also
 * holds a lock file. That file stays, because removing it would race with the next server.
 */
async function listenOnSocket<S extends Server>(server: S, path: string): Promise<S> {
  const needsLock = process.platform === "darwin";
  const lock = needsLock ? openExclusively(`${path}.lock`, "file") : undefined;
  try {
    if (!needsLock || lock !== undefined) await removeStaleSocket(path);
    await listen(server, { path });
  } catch (error) {
    lock?.close();
    throw error;
  }
  return server.once("close", () => lock?.close());
}

async function resolveHosts(host: string): Promise<readonly string[]> {
  if (isWildcard(host)) return ["::", "0.0.0.0"];
  if (host === "localhost") return ["127.0.0.1", "::1"];
  if (isIP(host) !== 0) return [host];
  // Prefer an IPv4 address, as Go does.
  const [preferred] = (await lookup(host, { all: true })).toSorted((a, b) => a.family - b.family);
  return [preferred?.address ?? host];
}

async function listenOnce<S extends Server>(
  create: () => S,
  { hosts, port }: { readonly hosts: readonly string[]; readonly port: number },
  options: SharingOptions,
): Promise<BoundServers<S>> {
  const servers: S[] = [];
  let boundPort = port;
  let firstError: unknown;
  for (const host of hosts) {
    // A server on "::" also accepts IPv4, so 0.0.0.0 is needed only on hosts without IPv6.
    if (isWildcard(host) && servers.length > 0) break;
    const server = create();
    try {
      // Later servers reuse the port assigned to the first.
      await listen(server, { ...options, host, port: boundPort });
      servers.push(server);
      boundPort = (server.address() as AddressInfo).port;
    } catch (error) {
      firstError ??= error;
      if (ADDRESS_UNAVAILABLE_ERRORS.has((error as NodeJS.ErrnoException).code)) continue;
      for (const started of servers) started.close();
      throw error;
    }
  }
  if (servers.length === 0) throw firstError;
  return { servers, port: boundPort };
}

/**
 * Resolves once the server is listening. Later errors, such as running out of file descriptors, are
 * not fatal.
 */
function listen(server: Server, options: ListenOptions & SharingOptions): Promise<void> {
  return new Promise((resolve, reject) => {
    // Otherwise Node.js would throw an error that only a process-level handler could catch.
    if (isNetworkDenied()) throw invalidArgument("listen", "network access is denied: start Node.js with --allow-net");
    server.once("error", reject);
    server.listen(options, () => {
      server.removeListener("error", reject);
      server.on("error", () => {});
      resolve();
    });
  });
}

/** Returns whether Node.js is running with --permission but without --allow-net. */
function isNetworkDenied(): boolean {
  return (process.permission as typeof process.permission | undefined)?.has("net") === false;
}

/**
 * Removes a stale socket file left behind by a dead server. Live sockets and other file types are
 * left alone.
 */
async function removeStaleSocket(path: string): Promise<void> {
  if (process.platform === "win32" || lstatSync(path, { throwIfNoEntry: false })?.isSocket() !== true) return;
  const isLive = await new Promise<boolean>((resolve) => {
    const socket = connectTcp({ path });
    socket.once("connect", () => {
      socket.destroy();
      resolve(true);
    });
    socket.once("error", (error: NodeJS.ErrnoException) => resolve(error.code !== "ECONNREFUSED"));
  });
  if (!isLive) unlinkSync(path);
}

/** Returns the IP addresses of this machine. */
export function machineAddresses(): readonly string[] {
  return Object.values(networkInterfaces()).flatMap(
    (entries) => entries?.map(({ address }) => address.replace(/%.*$/, "")) ?? [],
  );
}
