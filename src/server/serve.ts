/**
 * A network server for an embedded engine. It serves gRPC and HTTP on the same port, for etcd
 * clients, d-engine clients, curl and Prometheus. The server owns its sockets and threads. The
 * caller owns the engine, which stays open when the server closes.
 */
import type { Certificate } from "../client/certificates/certificate.ts";
import type { CertificateUse } from "../client/certificates/certificates.ts";
import { checkNumber, checkOptions } from "../client/checks.ts";
import type { Engine } from "../client/engine.ts";
import { canAttach } from "../client/opening/attached-engine.ts";
import { internalsOf } from "../client/opening/engine-internals.ts";
import { TIMER_MS_MAX } from "../host/clock.ts";
import { EngineError } from "../errors.ts";
import { announced, reachable } from "./advertised.ts";
import { frontThreadFile, hasThreadFile } from "../thread-files.ts";
import { FrontEnd, type FrontLog } from "./threads/front-end.ts";
import { FrontThreads } from "./threads/front-threads.ts";
import { canSharePort, findSharedPort } from "./listeners.ts";
import type { Routes } from "./http/routes.ts";
import { formatPlace, sharePort, type ListenPlace } from "./listen-addresses.ts";
import { listenerTls, resolveServeOptions } from "./serve-options.ts";
import type { ClientCertificate, ListenerTls, ResolvedServeOptions, ServeOptions } from "./serve-options.ts";

export type { ServeOptions, ServerTlsOptions } from "./serve-options.ts";

const CLOSE_TIMEOUT_MS = 5_000;
const KNOWN_CLOSE: ReadonlySet<string> = new Set(["timeoutMs"]);

/** A running server. */
export interface Server extends AsyncDisposable {
  /** The listen addresses, as "host:port" or "unix:PATH". */
  readonly addresses: readonly string[];
  /** Number of server threads, including the calling thread. */
  readonly frontEnds: number;
  /**
   * Reloads the certificate files, for example after a rotation. The server also polls them every 5
   * seconds. If the new files are invalid, throws INVALID_ARGUMENT and keeps the old certificates.
   */
  renewCertificates(): void;
  /**
   * Stops accepting connections, waits up to `timeoutMs` (default 5,000) for in-flight calls, then
   * closes. The engine stays open. Idempotent.
   */
  close(options?: { readonly timeoutMs?: number | undefined }): Promise<void>;
}

/**
 * Serves etcd's API, d-engine's own API and HTTP for an engine in this process. Rejects with
 * INVALID_ARGUMENT for invalid options, IN_USE if a port or socket is taken, and UNSUPPORTED for an
 * engine that was not opened by Engine.open.
 */
export async function serve(engine: Engine, options: ServeOptions = {}): Promise<Server> {
  const resolved = resolveServeOptions(options);
  const places: ListenPlace[] = [];
  const frontEnds = canHaveSeveral(engine, resolved) ? resolved.frontEnds : 1;
  const clientUrls = (): readonly string[] => resolved.advertise ?? urlsOf(places, engine);
  const first = new FrontEnd(engine, resolved, { frontEnd: 0, frontEnds, counts: undefined }, clientUrls);
  const { status, addresses: told } = internalsOf(engine)!;
  let threads: FrontThreads | undefined;
  try {
    for (const place of resolved.listen) {
      // Bind sequentially, so that the addresses keep the order of the options and port 0 cannot
      // take a port that an earlier address specifies.
      // oxlint-disable-next-line no-await-in-loop -- at most sixteen
      places.push(await openFirst(first, place, frontEnds > 1 && !places.some((open) => sharePort(open, place))));
    }
    if (frontEnds > 1) {
      const log: FrontLog = (...line) => status.log(...line);
      threads = new FrontThreads({
        engine,
        options: resolved,
        places,
        clientUrls: clientUrls(),
        frontEnds,
        counts: first.counts,
        log,
      });
      await threads.open();
    }
  } catch (error) {
    await first.close(0);
    throw listenError(error, resolved);
  }
  const takeBack = told.add(announced(clientUrls()));
  const shown: ShownCertificate = { tls: resolved.tls, onRenewed: [] };
  const certificate =
    resolved.certificate === undefined ? undefined : watchCertificate(engine, resolved.certificate, { first, threads, shown });
  const server = new RunningServer({ first, threads, addresses: places.map(formatPlace), frontEnds, certificate, takeBack });
  routes.set(server, first.routes);
  shownCertificates.set(server, shown);
  return server;
}

/** Rotates the certificate in all server threads. A thread that restarts later gets the latest one. */
function watchCertificate(
  engine: Engine,
  { source, current, terms }: ClientCertificate,
  fronts: Pick<Running, "first" | "threads"> & { readonly shown: ShownCertificate },
): CertificateUse {
  const onRenewed = (renewed: Certificate): void => {
    const tls = listenerTls(renewed, terms);
    fronts.first.renew(tls);
    fronts.threads?.renew(tls);
    fronts.shown.tls = tls;
    for (const callback of fronts.shown.onRenewed) callback(tls);
  };
  return internalsOf(engine)!.certificates.add({ use: "clients", source, current, onRenewed });
}

/**
 * Returns whether multiple server threads are possible. A bundle may lack the thread's entry file,
 * in which case there is only one.
 */
function canHaveSeveral(engine: Engine, { listen }: ResolvedServeOptions): boolean {
  return canAttach(engine) && canSharePort() && hasThreadFile(frontThreadFile()) && listen.some(({ kind }) => kind === "tcp");
}

const routes = new WeakMap<Server, Routes>();

/** Returns the plain HTTP routes of a server created by this copy of the package. */
export function routesOf(server: Server): Routes {
  return routes.get(server)!;
}

/** The certificate presented to clients. Other listeners in the process can present it too. */
interface ShownCertificate {
  tls: ListenerTls | undefined;
  readonly onRenewed: ((tls: ListenerTls) => void)[];
}

const shownCertificates = new WeakMap<Server, ShownCertificate>();

/**
 * Returns the certificate presented by a server from this copy of the package, or undefined without
 * TLS. `onRenewed` is called with each new certificate.
 */
export function tlsOf(server: Server, onRenewed: (tls: ListenerTls) => void): ListenerTls | undefined {
  const shown = shownCertificates.get(server)!;
  shown.onRenewed.push(onRenewed);
  return shown.tls;
}

/** Listens in the first server thread, which picks the port that the others will share. */
async function openFirst(front: FrontEnd, place: ListenPlace, isShared: boolean): Promise<ListenPlace> {
  if (place.kind === "unix" || !isShared) return front.open(place, false);
  return front.open(await findSharedPort(place), true);
}

/** Returns the client URLs. Unix domain sockets are omitted because other machines cannot reach them. */
function urlsOf(places: readonly ListenPlace[], engine: Engine): readonly string[] {
  const { peerAddress } = internalsOf(engine)!.status.node;
  return places
    .filter(({ kind }) => kind === "tcp")
    .map((place) => `${place.isSecure ? "https" : "http"}://${reachable(formatPlace(place), peerAddress)}`);
}

function listenError(error: unknown, options: ResolvedServeOptions): unknown {
  const code = (error as NodeJS.ErrnoException | undefined)?.code;
  if (code !== "EADDRINUSE") return error;
  const at = options.listen.map(formatPlace).join(", ");
  return new EngineError("IN_USE", `address already in use: ${at}`, { what: "port", at }, { cause: error });
}

interface Running {
  readonly first: FrontEnd;
  readonly threads: FrontThreads | undefined;
  readonly addresses: readonly string[];
  readonly frontEnds: number;
  readonly certificate: CertificateUse | undefined;
  /** Withdraws the server's advertised addresses, so that clients are no longer directed here. */
  readonly takeBack: () => void;
}

class RunningServer implements Server {
  readonly addresses: readonly string[];
  readonly frontEnds: number;
  readonly #parts: Running;
  #closing: Promise<void> | undefined;

  constructor(parts: Running) {
    this.addresses = parts.addresses;
    this.frontEnds = parts.frontEnds;
    this.#parts = parts;
  }

  renewCertificates(): void {
    this.#parts.certificate?.reread();
  }

  async close(options: { readonly timeoutMs?: number | undefined } = {}): Promise<void> {
    checkOptions(options, KNOWN_CLOSE, "options");
    const { timeoutMs = CLOSE_TIMEOUT_MS } = options;
    checkNumber(timeoutMs, "timeoutMs", { min: 0, max: TIMER_MS_MAX, integer: false });
    this.#closing ??= this.#close(timeoutMs);
    await this.#closing;
  }

  async #close(graceMs: number): Promise<void> {
    const { first, threads, certificate, takeBack } = this.#parts;
    takeBack();
    certificate?.end();
    await Promise.all([first.close(graceMs), threads?.close(graceMs)]);
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}
