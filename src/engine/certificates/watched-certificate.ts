/**
 * Watches the files of an active certificate and reloads them once they are complete. The old
 * certificate stays in use until then, or if others would reject the new one, and the status
 * reports why.
 *
 * A renewal replaces several files one at a time with no completion signal, so two consecutive
 * polls must see the same contents and the parts must match.
 */
import { statSync } from "node:fs";
import { invalidArgument, spelledMessageOf, type OptionNames } from "../../errors.ts";
import type { EncodedCertificateStatus } from "../../protocol/messages.ts";
import {
  checkCertificate,
  readCertificatePems,
  certificateProblemsAt,
  type Certificate,
  type CertificateSource,
  type CertificatePems,
  type LoadedCertificate,
} from "../../host/tls/certificate.ts";
import { isPem } from "../../host/tls/node-pem.ts";
import { DAY_MS, HOUR_MS } from "../../host/time/time-units.ts";
import { bestEffort } from "../../host/best-effort.ts";

/** Warnings start this long before a certificate expires. */
const CERTIFICATE_EXPIRY_WARNING_MS = 21 * DAY_MS;
/** They are limited to this final fraction of its lifetime, so that a short-lived one does not warn constantly. */
const CERTIFICATE_EXPIRY_WARNING_FRACTION = 0.25;

export interface WatchedCertificateOptions extends LoadedCertificate {
  readonly use: EncodedCertificateStatus["use"];
  /** Switches new connections to the new certificate. Open connections are unaffected. */
  readonly onRenewed: (certificate: Certificate) => void;
}

/** It has no timer. The caller passes in the wall-clock time. */
export class WatchedCertificate {
  readonly use: EncodedCertificateStatus["use"];
  readonly #options: WatchedCertificateOptions;
  readonly #optionNames: OptionNames | undefined;
  #current: Certificate;
  /** The contents seen by the last poll, if they differ from those in use. */
  #lastSeenContents: string | undefined;
  /** Why those contents were not loaded. */
  #loadError: string | undefined;

  constructor(options: WatchedCertificateOptions, optionNames?: OptionNames) {
    this.#optionNames = optionNames;
    this.use = options.use;
    this.#options = options;
    this.#current = options.current;
  }

  /** The trusted CAs, as PEM. */
  get caPems(): string {
    return this.#current.ca ?? "";
  }

  /** Polls the files. Returns "changed" if they changed, in which case the next poll may load them. */
  poll(wallMs: number): "same" | "changed" | "renewed" {
    let pems: CertificatePems | undefined;
    let contents: string;
    try {
      pems = this.#read();
      contents = joinPems(pems);
    } catch (error) {
      contents = spelledMessageOf(error, this.#optionNames);
    }
    if (contents === joinPems(this.#current)) {
      this.#lastSeenContents = undefined;
      this.#loadError = undefined;
      return "same";
    }
    if (contents !== this.#lastSeenContents) {
      this.#lastSeenContents = contents;
      return "changed";
    }
    if (pems === undefined) {
      this.#loadError = contents;
      return "same";
    }
    try {
      this.#load(pems, wallMs);
      return "renewed";
    } catch (error) {
      this.#loadError = spelledMessageOf(error, this.#optionNames);
      return "same";
    }
  }

  /** Reloads the files now. On failure, throws INVALID_ARGUMENT and keeps the old certificate. */
  reload(wallMs: number): void {
    this.#load(this.#read(), wallMs);
  }

  status(wallMs: number): EncodedCertificateStatus {
    return { use: this.use, expiresAtMs: this.#current.expiresAtMs, warning: this.#warning(wallMs) };
  }

  /** Its text changes only when the status does, which is at most daily until shortly before expiry. */
  #warning(wallMs: number): string | undefined {
    const { validFromMs, expiresAtMs } = this.#current;
    if (this.#loadError !== undefined) return `failed to load new certificate files: ${this.#loadError}`;
    const [problem] = certificateProblemsAt(this.#current, wallMs);
    if (problem !== undefined) return `connections will be rejected: ${problem}`;
    const remainingMs = expiresAtMs - wallMs;
    return remainingMs <
      Math.min(CERTIFICATE_EXPIRY_WARNING_MS, (expiresAtMs - validFromMs) * CERTIFICATE_EXPIRY_WARNING_FRACTION)
      ? `certificate expires ${formatTimeUntil(remainingMs)}`
      : undefined;
  }

  #read(): CertificatePems {
    const { source } = this.#options;
    return isReloadable(source) ? readCertificatePems(source) : this.#current;
  }

  #load(pems: CertificatePems, wallMs: number): void {
    const { source, onRenewed } = this.#options;
    const renewed = checkCertificate(pems, source);
    const currentProblems = certificateProblemsAt(this.#current, wallMs);
    const newProblem = certificateProblemsAt(renewed, wallMs).find((problem) => !currentProblems.includes(problem));
    if (newProblem !== undefined) throw invalidArgument(source.option, `new certificate would be rejected: ${newProblem}`);
    onRenewed(renewed);
    this.#current = renewed;
    this.#lastSeenContents = undefined;
    this.#loadError = undefined;
  }
}

/** Inline PEM never changes. */
function isReloadable({ cert, key, ca, crl }: CertificateSource): boolean {
  const paths = [cert, key, ca, crl].filter((part) => typeof part === "string").filter((part) => !isPem(part));
  return paths.length > 0 && !paths.some(isStream);
}

/** A pipe, socket or device can be read only once. Reading it again would block this thread forever. */
function isStream(path: string): boolean {
  const stats = bestEffort(() => statSync(path)); // Reading the file will report the error.
  return stats !== undefined && (stats.isFIFO() || stats.isSocket() || stats.isCharacterDevice());
}

function joinPems({ cert, key, ca = "", crl = "" }: CertificatePems): string {
  return `${cert}\n${key}\n${ca}\n${crl}`;
}

function formatTimeUntil(ms: number): string {
  if (ms >= 2 * DAY_MS) return `in ${Math.floor(ms / DAY_MS)} days`;
  return ms >= 2 * HOUR_MS ? `in ${Math.floor(ms / HOUR_MS)} hours` : "within two hours";
}
