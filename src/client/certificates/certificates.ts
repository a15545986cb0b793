/**
 * Manages the certificates that an embedded engine presents to peers and to its servers' clients.
 * The thread that opened the engine polls their files synchronously, bypassing libuv's thread pool.
 * Their status is sent to the node so that any thread can query it, and anything that needs
 * operator action is logged.
 */
import { messageOf } from "../../errors.ts";
import type { Clock, Timer } from "../../host/clock.ts";
import type { CertificateStatus, ToNode } from "../../node/context/boundary.ts";
import { peerPortWarningOf, type PeerAdmission } from "./peer-port.ts";
import { WatchedCertificate, type WatchedCertificateOptions } from "./watched-certificate.ts";

/** File polling interval. */
const LOOK_MS = 5_000;
/** Shorter polling interval used after a change is detected. */
const SETTLE_MS = 1_000;

export interface CertificatesOptions {
  readonly clock: Clock;
  readonly peerAdmission: PeerAdmission;
  readonly tell: (message: ToNode) => void;
  readonly log: (level: "info" | "warn" | "error", message: string, fields: Readonly<Record<string, string>>) => void;
}

/** Handle for one of the engine's certificates. */
export interface CertificateUse {
  /** Reloads the files now. On failure, throws INVALID_ARGUMENT and keeps the old certificate. */
  reread(): void;
  /** Stops watching a certificate that is no longer in use. */
  end(): void;
}

/** One per engine. */
export class Certificates {
  readonly #options: CertificatesOptions;
  /** Maps each certificate to the last warning logged for it. */
  readonly #watched = new Map<WatchedCertificate, string | undefined>();
  #told = JSON.stringify({ certificates: [] });
  #isAuthEnabled = false;
  /** The cached peer port warning and the CAs it was computed for. */
  #peerPort: { readonly authorities: string; readonly warning: string | undefined } | undefined;
  #timer: Timer | undefined;

  constructor(options: CertificatesOptions) {
    this.#options = options;
  }

  add(options: WatchedCertificateOptions): CertificateUse {
    const watched = new WatchedCertificate(options);
    this.#watched.set(watched, undefined);
    this.#tell();
    this.#arm(LOOK_MS);
    return {
      reread: () => this.#reread(watched),
      end: () => {
        if (this.#watched.delete(watched)) this.#tell();
      },
    };
  }

  /**
   * Reloads all certificates now. If one fails, logs the error and keeps the old certificate.
   * Returns the number of certificates.
   */
  reread(): number {
    for (const watched of this.#watched.keys()) {
      try {
        this.#reread(watched);
      } catch (error) {
        const reason = messageOf(error);
        this.#options.log("error", "failed to reload certificates; keeping the current ones", { use: watched.use, reason });
      }
    }
    return this.#watched.size;
  }

  /** While auth is enabled, the log and the status warn if users could connect to the peer port. */
  setAuthEnabled(isEnabled: boolean): void {
    if (isEnabled === this.#isAuthEnabled) return;
    this.#isAuthEnabled = isEnabled;
    this.#peerPort = undefined;
    this.#tell();
  }

  /** Stops watching the files when the engine closes. */
  end(): void {
    this.#watched.clear();
    this.#timer?.cancel();
  }

  #reread(watched: WatchedCertificate): void {
    watched.reread(this.#options.clock.wallNow());
    this.#logRenewed(watched);
    this.#tell();
  }

  #look(): void {
    const wallMs = this.#options.clock.wallNow();
    let isChanging = false;
    for (const watched of this.#watched.keys()) {
      const found = watched.look(wallMs);
      if (found === "renewed") this.#logRenewed(watched);
      isChanging ||= found === "changed";
    }
    this.#tell();
    this.#arm(isChanging ? SETTLE_MS : LOOK_MS);
  }

  #logRenewed(watched: WatchedCertificate): void {
    const { use, expiresAtMs } = watched.status(this.#options.clock.wallNow());
    this.#options.log("info", "reloaded certificates", { use, expires: new Date(expiresAtMs).toISOString() });
  }

  /** Reports any changes to the node and the log. */
  #tell(): void {
    const wallMs = this.#options.clock.wallNow();
    const certificates: CertificateStatus[] = [];
    for (const [watched, logged] of this.#watched) {
      const status = watched.status(wallMs);
      certificates.push(status);
      if (status.warning === logged) continue;
      this.#watched.set(watched, status.warning);
      if (status.warning === undefined) continue;
      const expires = new Date(status.expiresAtMs).toISOString();
      this.#options.log("warn", "certificates need attention", { use: status.use, reason: status.warning, expires });
    }
    const peerPortWarning = this.#isAuthEnabled ? this.#checkPeerPort() : undefined;
    const told = JSON.stringify({ certificates, peerPortWarning });
    if (told === this.#told) return;
    this.#told = told;
    this.#options.tell({ kind: "certificates", certificates, peerPortWarning });
  }

  /** Returns the warning, logging it if it is new. The CAs are compared only when they change. */
  #checkPeerPort(): string | undefined {
    const textOf = (use: CertificateStatus["use"]): string =>
      [...this.#watched.keys()]
        .map((watched) => (watched.use === use ? watched.authorities : ""))
        .join("\n")
        .trim();
    const accepted = { members: textOf("members"), clients: textOf("clients") };
    const authorities = JSON.stringify(accepted);
    if (authorities === this.#peerPort?.authorities) return this.#peerPort.warning;
    const warning = peerPortWarningOf(this.#options.peerAdmission, accepted);
    if (warning !== undefined && warning !== this.#peerPort?.warning) this.#options.log("warn", warning, {});
    this.#peerPort = { authorities, warning };
    return warning;
  }

  #arm(delayMs: number): void {
    this.#timer?.cancel();
    if (this.#watched.size === 0) return;
    this.#timer = this.#options.clock.setTimer(delayMs, () => this.#look());
    this.#timer.unref?.();
  }
}
