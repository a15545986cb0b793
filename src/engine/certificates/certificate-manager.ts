/**
 * Manages the certificates that an embedded engine presents to peers and to its servers' clients.
 * The thread that opened the engine polls their files synchronously, bypassing libuv's thread pool.
 * Their status is sent to the node so that any thread can query it, and anything that needs
 * operator action is logged.
 *
 * The node's thread must not block on a volume, and the disk thread would stall the log if a mounted secret hung.
 */
import { spelledMessageOf } from "../../errors.ts";
import type { Timer } from "../../host/time/clock.ts";
import type { EncodedCertificateStatus } from "../../protocol/messages.ts";
import { getPeerPortWarning } from "./peer-port-warning.ts";
import { WatchedCertificate, type WatchedCertificateOptions } from "./watched-certificate.ts";
import type { ClientContext } from "../../client/calls/client-context.ts";
import type { StatusTracker } from "../../client/cluster/status-tracker.ts";
import {
  toPeerTlsConfig,
  type CertificateSettings,
  type PeerAdmission,
  type PeerCertificateConfig,
} from "../../options/peer-certificate.ts";
import { CERTIFICATE_POLL_INTERVAL_MS } from "../limits.ts";

/** The interval after a change, because new files are loaded only once two polls in a row agree. */
const CERTIFICATE_SETTLE_MS = 1_000;

export interface CertificateHandle {
  /** Reloads the files now. On failure, throws INVALID_ARGUMENT and keeps the old certificate. */
  reload(): void;
  /** Stops watching a certificate that is no longer in use. */
  close(): void;
}

/** One per engine. */
export class CertificateManager {
  readonly #context: ClientContext;
  readonly #status: StatusTracker;
  readonly #peerAdmission: PeerAdmission;
  /** Maps each certificate to the last warning logged for it. */
  readonly #watched = new Map<WatchedCertificate, string | undefined>();
  #lastReport = JSON.stringify({ certificates: [] });
  #reportId: number | undefined;
  #isAuthEnabled = false;
  /** The cached peer port warning and the CAs it was computed for. */
  #peerPortCheck: { readonly caPems: string; readonly warning: string | undefined } | undefined;
  #timer: Timer | undefined;

  /** Starts with the peer certificates, if there are any. */
  constructor(
    { peerCertificate, peerAdmission = "members" }: CertificateSettings,
    context: ClientContext,
    status: StatusTracker,
  ) {
    this.#context = context;
    this.#status = status;
    this.#peerAdmission = peerAdmission;
    if (peerCertificate !== undefined) this.#addPeerCertificate(peerCertificate);
    this.setAuthEnabled(status.node.isAuthEnabled === true);
  }

  /** Watches the peer certificates, and sends each renewal to the node, which owns the peer connections. */
  #addPeerCertificate(presented: PeerCertificateConfig): void {
    const present = (renewed: Partial<PeerCertificateConfig>): void => {
      presented = { ...presented, ...renewed };
      this.#context.calls.send({ kind: "reloadPeerTls", tls: toPeerTlsConfig(presented) });
    };
    const { source, current, client } = presented;
    this.add({ use: "members", source, current, onRenewed: (renewed) => present({ current: renewed }) });
    if (client === undefined) return;
    this.add({ use: "members", ...client, onRenewed: (renewed) => present({ client: { ...client, current: renewed } }) });
  }

  add(options: WatchedCertificateOptions): CertificateHandle {
    const watched = new WatchedCertificate(options, this.#context.settings.optionNames);
    this.#watched.set(watched, undefined);
    this.#report();
    this.#schedulePoll(CERTIFICATE_POLL_INTERVAL_MS);
    return {
      reload: () => this.#reload(watched),
      close: () => {
        if (this.#watched.delete(watched)) this.#report();
      },
    };
  }

  /** Returns the number of certificates. One that fails to load is logged, and stays as it was. */
  reload(): number {
    for (const watched of this.#watched.keys()) {
      try {
        this.#reload(watched);
      } catch (error) {
        const reason = spelledMessageOf(error, this.#context.settings.optionNames);
        /**
         * @message failed to reload certificates
         * @message failed to reload peer certificates
         * @message a server thread failed to load the new certificates
         * @message failed to reload token keys
         * The old ones stay in use. Check that the new files are complete and readable, and belong together.
         */
        this.#status.log("error", "failed to reload certificates; keeping the current ones", { use: watched.use, reason });
      }
    }
    return this.#watched.size;
  }

  /** While auth is enabled, the log and the status warn if users could connect to the peer port. */
  setAuthEnabled(isEnabled: boolean): void {
    if (isEnabled === this.#isAuthEnabled) return;
    this.#isAuthEnabled = isEnabled;
    this.#peerPortCheck = undefined;
    this.#report();
  }

  close(): void {
    this.#watched.clear();
    this.#timer?.cancel();
  }

  #reload(watched: WatchedCertificate): void {
    watched.reload(this.#context.clock.wallNow());
    this.#logRenewed(watched);
    this.#report();
  }

  #poll(): void {
    const wallMs = this.#context.clock.wallNow();
    let isChanging = false;
    for (const watched of this.#watched.keys()) {
      const outcome = watched.poll(wallMs);
      if (outcome === "renewed") this.#logRenewed(watched);
      isChanging ||= outcome === "changed";
    }
    this.#report();
    this.#schedulePoll(isChanging ? CERTIFICATE_SETTLE_MS : CERTIFICATE_POLL_INTERVAL_MS);
  }

  #logRenewed(watched: WatchedCertificate): void {
    const { use, expiresAtMs } = watched.status(this.#context.clock.wallNow());
    this.#status.log("info", "reloaded certificates", { use, expires: new Date(expiresAtMs).toISOString() });
  }

  /** Reports any changes to the node and the log. */
  #report(): void {
    const wallMs = this.#context.clock.wallNow();
    const certificates: EncodedCertificateStatus[] = [];
    for (const [watched, lastWarning] of this.#watched) {
      const status = watched.status(wallMs);
      certificates.push(status);
      if (status.warning === lastWarning) continue;
      this.#watched.set(watched, status.warning);
      if (status.warning === undefined) continue;
      const expires = new Date(status.expiresAtMs).toISOString();
      /**
       * @message certificates need attention
       * @message failed to renew self-signed certificate
       * A certificate is invalid or will expire, after which connections fail. Replace its files (docs/security.md),
       * or make a self-signed one's directory writable.
       */
      this.#status.log("warn", "certificates need attention", { use: status.use, reason: status.warning, expires });
    }
    const peerPortWarning = this.#isAuthEnabled ? this.#checkPeerPort() : undefined;
    const report = JSON.stringify({ certificates, peerPortWarning });
    if (report === this.#lastReport) return;
    this.#lastReport = report;
    this.#reportId ??= this.#context.calls.newId();
    this.#context.calls.send({ kind: "certificates", call: this.#reportId, certificates, peerPortWarning });
  }

  /** Returns the warning, logging it if it is new. The CAs are compared only when they change. */
  #checkPeerPort(): string | undefined {
    const joinCaPems = (use: EncodedCertificateStatus["use"]): string =>
      [...this.#watched.keys()]
        .map((watched) => (watched.use === use ? watched.caPems : ""))
        .join("\n")
        .trim();
    const trusted = { members: joinCaPems("members"), clients: joinCaPems("clients") };
    const caPems = JSON.stringify(trusted);
    if (caPems === this.#peerPortCheck?.caPems) return this.#peerPortCheck.warning;
    const warning = getPeerPortWarning(this.#peerAdmission, trusted);
    if (warning !== undefined && warning !== this.#peerPortCheck?.warning) this.#status.log("warn", warning, {});
    this.#peerPortCheck = { caPems, warning };
    return warning;
  }

  #schedulePoll(delayMs: number): void {
    this.#timer?.cancel();
    if (this.#watched.size === 0) return;
    this.#timer = this.#context.clock.setTimer(delayMs, () => this.#poll());
    this.#timer.unref?.();
  }
}
