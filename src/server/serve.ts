/**
 * A network server for an embedded engine. It serves gRPC and HTTP on the same port, for etcd
 * clients, d-engine clients, curl and Prometheus. The server owns its sockets and threads. The
 * caller owns the engine, which stays open when the server closes.
 */
import type { Certificate } from "../host/tls/certificate.ts";
import type { CertificateHandle } from "../engine/certificates/certificate-manager.ts";
import type { Engine } from "../engine/engine.ts";
import { canAttach } from "../engine/attached-engine.ts";
import { internalsOf } from "../engine/engine-internals.ts";
import { TIMER_MS_MAX } from "../host/time/clock.ts";
import { EngineError } from "../errors.ts";
import { filterPublishableUrls, toReachableAddress } from "./advertised-urls.ts";
import { serverThreadFile, hasThreadFile } from "../thread-files.ts";
import { ServerStack } from "./threads/server-stack.ts";
import { ServerWorkerPool } from "./threads/server-worker-pool.ts";
import { canSharePort, findSharedPort } from "./listeners.ts";
import { formatListenAddress, sharePort, type ListenAddress } from "./listen-addresses.ts";
import {
  toListenerTls,
  resolveServeOptions,
  type ServerCertificate,
  type ResolvedServeOptions,
  type ServeOptions,
} from "./serve-options.ts";
import type { CloseOptions } from "../client/background-work.ts";
import { checkCloseOptions } from "../client/shutdown.ts";
import { onAbort } from "../host/async/cancellation.ts";
import { GRACE_MS_DEFAULT } from "../client/limits.ts";
import type { ServerThreadLog } from "./server-thread-log.ts";
import { SERVER_INTERNALS, type PresentedCertificate } from "./server-internals.ts";

export type { ServeOptions, ServerTlsOptions } from "./serve-options.ts";

/** A running server. */
export interface Server extends AsyncDisposable {
  /** The listen addresses, as "host:port" or "unix:PATH". */
  readonly addresses: readonly string[];
  /** Number of server threads, including the calling thread. */
  readonly serverThreads: number;
  /**
   * Reloads the certificate files, for example after a rotation. The server also polls them every 5
   * seconds. If the new files are invalid, throws INVALID_ARGUMENT and keeps the old certificates.
   */
  renewCertificates(): void;
  /**
   * Stops accepting connections, waits up to `graceMs` (default 5,000) for in-flight calls, then closes. The
   * engine stays open. Idempotent. Watches and blocking calls end immediately.
   */
  close(options?: CloseOptions): Promise<void>;
}

/**
 * Serves etcd's API, d-engine's own API and HTTP for an engine in this process. Rejects with
 * INVALID_ARGUMENT for invalid options, IN_USE if a port or socket is taken, and UNSUPPORTED for an
 * engine that was not opened by Engine.open.
 */
export async function serve(engine: Engine, options: ServeOptions = {}): Promise<Server> {
  const resolved = resolveServeOptions(options);
  const addresses: ListenAddress[] = [];
  const serverThreads = supportsMultipleThreads(engine, resolved) ? resolved.serverThreads : 1;
  const clientUrls = (): readonly string[] => resolved.advertise ?? getClientUrls(addresses, engine);
  const mainStack = new ServerStack(engine, resolved, { threadIndex: 0, serverThreads, counters: undefined }, clientUrls);
  const { status, addresses: clientAddresses } = internalsOf(engine)!;
  let threads: ServerWorkerPool | undefined;
  try {
    for (const address of resolved.listen) {
      // Bind sequentially, so that the addresses keep the order of the options and port 0 cannot
      // take a port that an earlier address specifies.
      const isShared = serverThreads > 1 && address.kind === "tcp" && !addresses.some((bound) => sharePort(bound, address));
      // The first server thread picks the port that the others will share.
      addresses.push(await mainStack.listeners.open(isShared ? await findSharedPort(address) : address, isShared));
    }
    if (serverThreads > 1) {
      const log: ServerThreadLog = (...line) => status.log(...line);
      const shared = { options: resolved, addresses, clientUrls: clientUrls(), serverThreads, counters: mainStack.counters };
      threads = new ServerWorkerPool({ ...shared, engine, log });
      await threads.open();
    }
  } catch (error) {
    await mainStack.close(0);
    throw toListenError(error, resolved);
  }
  const withdrawAddresses = clientAddresses.add(filterPublishableUrls(clientUrls()));
  const presented: PresentedCertificate = {
    tls: resolved.tls,
    onRenewed: [(tls) => mainStack.listeners.setCertificates(tls), (tls) => threads?.setCertificates(tls)],
  };
  const certificate = resolved.certificate && watchCertificate(engine, resolved.certificate, presented);
  const stacks = threads === undefined ? [mainStack] : [mainStack, threads];
  const server = new RunningServer(addresses.map(formatListenAddress), serverThreads, { stacks, certificate, withdrawAddresses });
  SERVER_INTERNALS.set(server, { routes: mainStack.routes, certificate: presented });
  return server;
}

/** Rotates the certificate in all server threads. A thread that restarts later gets the latest one. */
function watchCertificate(engine: Engine, certificate: ServerCertificate, presented: PresentedCertificate): CertificateHandle {
  const { source, current, policy } = certificate;
  const onRenewed = (renewed: Certificate): void => {
    const tls = toListenerTls(renewed, policy);
    for (const callback of presented.onRenewed) callback(tls);
    presented.tls = tls;
  };
  return internalsOf(engine)!.certificates.add({ use: "clients", source, current, onRenewed });
}

/**
 * Returns whether multiple server threads are possible. A bundle lacks the thread's entry file,
 * so it has only one.
 */
function supportsMultipleThreads(engine: Engine, { listen }: ResolvedServeOptions): boolean {
  return canAttach(engine) && canSharePort() && hasThreadFile(serverThreadFile()) && listen.some(({ kind }) => kind === "tcp");
}

/** Returns the client URLs. Unix domain sockets are omitted because other machines cannot reach them. */
function getClientUrls(addresses: readonly ListenAddress[], engine: Engine): readonly string[] {
  const { peerAddress } = internalsOf(engine)!.status.node;
  const toUrl = (address: ListenAddress): string =>
    `${address.isSecure ? "https" : "http"}://${toReachableAddress(formatListenAddress(address), peerAddress)}`;
  return addresses.filter(({ kind }) => kind === "tcp").map(toUrl);
}

function toListenError(error: unknown, options: ResolvedServeOptions): unknown {
  const code = (error as NodeJS.ErrnoException | undefined)?.code;
  if (code !== "EADDRINUSE") return error;
  const at = options.listen.map(formatListenAddress).join(", ");
  return new EngineError("IN_USE", `address already in use: ${at}`, { resource: "port", location: at }, { cause: error });
}

interface RunningServerParts {
  readonly stacks: readonly (ServerStack | ServerWorkerPool)[];
  readonly certificate: CertificateHandle | undefined;
  /** Withdraws the server's advertised addresses, so that clients are no longer directed here. */
  readonly withdrawAddresses: () => void;
}

class RunningServer implements Server {
  /** Never called. The import makes file tracers include the entry point of the server threads. */
  static readonly importThread = (): Promise<unknown> => import("./threads/server-thread.ts");
  readonly addresses: readonly string[];
  readonly serverThreads: number;
  readonly #parts: RunningServerParts;
  #closing: Promise<void> | undefined;

  constructor(addresses: readonly string[], serverThreads: number, parts: RunningServerParts) {
    this.addresses = addresses;
    this.serverThreads = serverThreads;
    this.#parts = parts;
  }

  renewCertificates(): void {
    this.#parts.certificate?.reload();
  }

  async close(options?: CloseOptions): Promise<void> {
    const { graceMs, signal } = checkCloseOptions(options);
    if (this.#closing === undefined) {
      this.#parts.withdrawAddresses();
      this.#parts.certificate?.close();
      this.#closing = this.#drain(graceMs ?? GRACE_MS_DEFAULT);
    } else if (graceMs !== undefined) void this.#drain(graceMs);
    await this.#closing.finally(onAbort(signal, () => void this.#drain(0)));
  }

  /** The call whose grace period ends first closes the connections, which ends the other calls too. */
  async #drain(graceMs: number): Promise<void> {
    await Promise.all(this.#parts.stacks.map((stack) => stack.close(Math.min(graceMs, TIMER_MS_MAX))));
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}
