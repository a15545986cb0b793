/**
 * A server for clients of an embedded engine. It serves gRPC and HTTP on the same port, so etcd's
 * clients, d-engine's clients, curl and Prometheus can all use it. The server owns its sockets and
 * threads. The engine belongs to the caller, and stays open when the server closes.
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
  /** The places where the server listens, as "host:port" or "unix:PATH". */
  readonly addresses: readonly string[];
  /** The number of threads that serve, including the caller's. */
  readonly frontEnds: number;
  /**
   * Reads the certificate files again, for example after they were renewed. The server also looks
   * at them every 5 seconds. Throws INVALID_ARGUMENT if the new files are not valid, and then keeps
   * the old certificates.
   */
  renewCertificates(): void;
  /**
   * Stops accepting connections, waits up to `timeoutMs` (default 5,000) for running calls, then
   * closes. The engine stays open. Further calls change nothing.
   */
  close(options?: { readonly timeoutMs?: number | undefined }): Promise<void>;
}

/**
 * Serves etcd's API, d-engine's own API and HTTP for an engine of this process. Rejects with
 * INVALID_ARGUMENT for invalid options, with IN_USE if a port or a socket is taken, and with
 * UNSUPPORTED for an engine that Engine.open did not open.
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
      // The places are opened one after another. So the addresses keep the order of the options, and
      // port 0 cannot take a port that an earlier address names.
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

/**
 * Renews the certificate of all front ends. A thread that is started again later gets the newest
 * one.
 */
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
 * Tells whether there can be several front ends. In a bundle, the file of the threads may be
 * missing, and then there is only one.
 */
function canHaveSeveral(engine: Engine, { listen }: ResolvedServeOptions): boolean {
  return canAttach(engine) && canSharePort() && hasThreadFile(frontThreadFile()) && listen.some(({ kind }) => kind === "tcp");
}

const routes = new WeakMap<Server, Routes>();

/** Returns the routes of plain HTTP of a server that this copy of the package has created. */
export function routesOf(server: Server): Routes {
  return routes.get(server)!;
}

/** The certificate that clients are shown. Other listeners of the same process can show it too. */
interface ShownCertificate {
  tls: ListenerTls | undefined;
  readonly onRenewed: ((tls: ListenerTls) => void)[];
}

const shownCertificates = new WeakMap<Server, ShownCertificate>();

/**
 * Returns the certificate that a server of this copy of the package shows, or undefined without
 * TLS. `onRenewed` is called with each new certificate.
 */
export function tlsOf(server: Server, onRenewed: (tls: ListenerTls) => void): ListenerTls | undefined {
  const shown = shownCertificates.get(server)!;
  shown.onRenewed.push(onRenewed);
  return shown.tls;
}

/** Opens a place in the first front end, which finds the port that the others are to share. */
async function openFirst(front: FrontEnd, place: ListenPlace, isShared: boolean): Promise<ListenPlace> {
  if (place.kind === "unix" || !isShared) return front.open(place, false);
  return front.open(await findSharedPort(place), true);
}

/**
 * Returns the URLs for clients. Sockets in the file system are left out, because other machines
 * cannot reach them.
 */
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
  return new EngineError("IN_USE", `another process listens on ${at}`, { what: "port", at }, { cause: error });
}

interface Running {
  readonly first: FrontEnd;
  readonly threads: FrontThreads | undefined;
  readonly addresses: readonly string[];
  readonly frontEnds: number;
  readonly certificate: CertificateUse | undefined;
  /** Takes back the server's addresses, so that clients are no longer sent here. */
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
