/**
 * What the metrics listeners share with a server: its plain HTTP routes and its certificate. This is
 * separate from serve.ts so that the package's declarations do not include the server's internals.
 */
import type { Routes } from "./http/routes.ts";
import type { ListenerTls } from "./serve-options.ts";

export interface PresentedCertificate {
  /** Undefined without TLS. */
  tls: ListenerTls | undefined;
  readonly onRenewed: ((tls: ListenerTls) => void)[];
}

/** Has each server that this copy of the package has created. */
export const SERVER_INTERNALS: WeakMap<object, { readonly routes: Routes; readonly certificate: PresentedCertificate }> =
  new WeakMap();

/** The engines of `d-engine serve`. No application shares their thread, so a server may prompt garbage collection there. */
export const STANDALONE_ENGINES: WeakSet<object> = new WeakSet();
