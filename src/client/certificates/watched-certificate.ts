/**
 * Watches the files of a certificate that is in use. New files are used when they are complete.
 * Until then the old certificate stays in use, and also if others would refuse the new one. The
 * status then says why.
 *
 * A renewal replaces several files, one after another, and nobody says when it is finished. So two
 * looks in a row must find the same files, and the parts must fit together.
 */
import { statSync } from "node:fs";
import { invalidArgument, messageOf } from "../../errors.ts";
import type { CertificateStatus } from "../../node/context/boundary.ts";
import {
  checkCertificate,
  isPem,
  readTexts,
  refusalsAt,
  type Certificate,
  type CertificateSource,
  type CertificateTexts,
} from "./certificate.ts";

const HOUR_MS = 3_600_000;
const DAY_MS: number = 24 * HOUR_MS;
/**
 * Warnings begin three weeks before the certificate expires. If it lives for less than twelve
 * weeks, they begin in its last quarter.
 */
const WARNING_MS: number = 21 * DAY_MS;
const WARNING_SHARE = 0.25;

export interface WatchedCertificateOptions {
  readonly use: CertificateStatus["use"];
  readonly source: CertificateSource;
  /** The certificate that was read from the source, and is in use. */
  readonly current: Certificate;
  /** Shows the new certificate to all new connections. Open connections stay as they are. */
  readonly onRenewed: (certificate: Certificate) => void;
}

/**
 * One certificate for one use. It has no timer. Its caller tells it the time, in milliseconds of
 * the wall clock.
 */
export class WatchedCertificate {
  readonly #options: WatchedCertificateOptions;
  #current: Certificate;
  /** The text that the last look found, if it is not the one in use. */
  #found: string | undefined;
  /** The reason why that text is not used. */
  #problem: string | undefined;

  constructor(options: WatchedCertificateOptions) {
    this.#options = options;
    this.#current = options.current;
  }

  get use(): CertificateStatus["use"] {
    return this.#options.use;
  }

  /** The authorities whose certificates are accepted from others, as PEM. */
  get authorities(): string {
    return this.#current.ca ?? "";
  }

  /**
   * Looks at the files. Returns "changed" if they have changed. Then the next look may use them.
   */
  look(wallMs: number): "same" | "changed" | "renewed" {
    let texts: CertificateTexts | undefined;
    let found: string;
    try {
      texts = this.#read();
      found = textOf(texts);
    } catch (error) {
      found = messageOf(error);
    }
    if (found === textOf(this.#current)) {
      this.#found = undefined;
      this.#problem = undefined;
      return "same";
    }
    if (found !== this.#found) {
      this.#found = found;
      return "changed";
    }
    if (texts === undefined) {
      this.#problem = found;
      return "same";
    }
    try {
      this.#take(texts, wallMs);
      return "renewed";
    } catch (error) {
      this.#problem = messageOf(error);
      return "same";
    }
  }

  /**
   * Uses what is in the files now. If that is not possible, it throws INVALID_ARGUMENT, and the
   * old certificate stays in use.
   */
  reread(wallMs: number): void {
    this.#take(this.#read(), wallMs);
  }

  status(wallMs: number): CertificateStatus {
    const { use } = this.#options;
    return { use, expiresAtMs: this.#current.expiresAtMs, warning: this.#warning(wallMs) };
  }

  /**
   * Returns a warning. Its text changes only when there is something new to report, which is at
   * most once a day for a long time.
   */
  #warning(wallMs: number): string | undefined {
    const { beginsAtMs, expiresAtMs } = this.#current;
    if (this.#problem !== undefined) return `new files are not taken up: ${this.#problem}`;
    const [refusal] = refusalsAt(this.#current, wallMs);
    if (refusal !== undefined) return `others refuse it: ${refusal}`;
    const leftMs = expiresAtMs - wallMs;
    return leftMs < Math.min(WARNING_MS, (expiresAtMs - beginsAtMs) * WARNING_SHARE) ? `it expires ${inTime(leftMs)}` : undefined;
  }

  #read(): CertificateTexts {
    const { source } = this.#options;
    return isOfFiles(source) ? readTexts(source) : this.#current;
  }

  #take(texts: CertificateTexts, wallMs: number): void {
    const { source, onRenewed } = this.#options;
    const renewed = checkCertificate(texts, source);
    const refusals = refusalsAt(this.#current, wallMs);
    const worse = refusalsAt(renewed, wallMs).find((refusal) => !refusals.includes(refusal));
    if (worse !== undefined) throw invalidArgument(source.option, `others would refuse the new certificate: ${worse}`);
    onRenewed(renewed);
    this.#current = renewed;
    this.#found = undefined;
    this.#problem = undefined;
  }
}

/** Says whether the source can be read again. PEM text does not change. */
function isOfFiles({ cert, key, ca, crl }: CertificateSource): boolean {
  const paths = [cert, key, ca, crl].filter((part) => typeof part === "string").filter((part) => !isPem(part));
  return paths.length > 0 && !paths.some(isStream);
}

/**
 * Tells whether the path is a pipe, a socket or a device. What was read from those is gone.
 * Reading it again would block this thread for ever.
 */
function isStream(path: string): boolean {
  try {
    const found = statSync(path);
    return found.isFIFO() || found.isSocket() || found.isCharacterDevice();
  } catch {
    return false; // Reading the file reports the reason.
  }
}

function textOf({ cert, key, ca = "", crl = "" }: CertificateTexts): string {
  return `${cert}\n${key}\n${ca}\n${crl}`;
}

function inTime(ms: number): string {
  if (ms >= 2 * DAY_MS) return `in ${Math.floor(ms / DAY_MS)} days`;
  return ms >= 2 * HOUR_MS ? `in ${Math.floor(ms / HOUR_MS)} hours` : "within two hours";
}
