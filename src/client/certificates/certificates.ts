/**
 * All certificates that an embedded engine shows, to other members and to the clients of its
 * servers. The thread that opened the engine watches their files. It reads them synchronously,
 * without libuv's thread pool. The node gets their state, so that every thread can ask for it. The
 * log gets a message if somebody must do something.
 */
import { messageOf } from "../../errors.ts";
import type { Clock, Timer } from "../../host/clock.ts";
import type { CertificateStatus, ToNode } from "../../node/context/boundary.ts";
import { peerPortWarningOf, type PeerAdmission } from "./peer-port.ts";
import { WatchedCertificate, type WatchedCertificateOptions } from "./watched-certificate.ts";

/** The time between two looks at the files. */
const LOOK_MS = 5_000;
/** If something has changed, the files are looked at again after this time. */
const SETTLE_MS = 1_000;

export interface CertificatesOptions {
  readonly clock: Clock;
  readonly peerAdmission: PeerAdmission;
  readonly tell: (message: ToNode) => void;
  readonly log: (level: "info" | "warn" | "error", message: string, fields: Readonly<Record<string, string>>) => void;
}

/** One certificate of the engine. */
export interface CertificateUse {
  /**
   * Uses what is in the files now. If that is not possible, it throws INVALID_ARGUMENT, and the
   * old certificate stays in use.
   */
  reread(): void;
  /** Stops watching the certificate, because nobody is shown it any more. */
  end(): void;
}

/** Each engine has one. */
export class Certificates {
  readonly #options: CertificatesOptions;
  /** The certificates, each with the warning that was logged last. */
  readonly #watched = new Map<WatchedCertificate, string | undefined>();
  #told = JSON.stringify({ certificates: [] });
  #isAuthEnabled = false;
  /** The warning about the port for members, and the authorities for which it was found. */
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
   * Uses what is in all the files now. If that is not possible for one, the error is logged and
   * the old certificate stays in use. Returns the number of certificates.
   */
  reread(): number {
    for (const watched of this.#watched.keys()) {
      try {
        this.#reread(watched);
      } catch (error) {
        const reason = messageOf(error);
        this.#options.log("error", "certificates stay as they were", { use: watched.use, reason });
      }
    }
    return this.#watched.size;
  }

  /** While auth is on, the log and the status warn if the port for members lets users in. */
  setAuthEnabled(isEnabled: boolean): void {
    if (isEnabled === this.#isAuthEnabled) return;
    this.#isAuthEnabled = isEnabled;
    this.#peerPort = undefined;
    this.#tell();
  }

  /** The engine is closing. The files are not watched any more. */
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
    this.#options.log("info", "certificates were reread", { use, expires: new Date(expiresAtMs).toISOString() });
  }

  /** Tells the node and the log what has changed. */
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

  /** Returns the warning, and logs it if it is new. Authorities are compared only when they change. */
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
