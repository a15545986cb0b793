/**
 * Rejects an oversized transaction before its parts are converted, which could exhaust the heap. It counts only what is free
 * to count. The exact limits apply to the converted command.
 */
import { CommandError } from "../../core/kv/rejections.ts";
import { COMMAND_BYTES_MAX, TXN_OPS_CEILING } from "../../core/limits.ts";
import type { ClientSettings } from "../settings.ts";
import { packingError } from "./rejection-errors.ts";

type TxnLimits = Pick<ClientSettings, "maxTxnOps" | "maxRequestBytes" | "isRemote">;

/** By default, each job of a flow of 10,000 can then take about 750 bytes with its IDs and options. */
const JOBS_REQUEST_FACTOR = 5;

/** One job can nearly fill a request. A flow has many, and a scheduler or an import stores more with its job. */
export function maxTxnBytes({ maxRequestBytes, isRemote }: TxnLimits, hasJobs: boolean): number {
  return Math.min(hasJobs && isRemote !== true ? JOBS_REQUEST_FACTOR * maxRequestBytes : maxRequestBytes, COMMAND_BYTES_MAX);
}

/** Its methods return their argument, or throw INVALID_ARGUMENT. */
export class TxnBudget {
  readonly #limits: TxnLimits;
  #items = 0;
  #bytes = 0;
  #hasJobs = false;

  constructor(limits: TxnLimits) {
    this.#limits = limits;
  }

  /** Takes comparisons or operations. */
  takeItems<T>(list: readonly T[]): readonly T[] {
    if ((this.#items += list.length) <= TXN_OPS_CEILING) return list;
    throw packingError(new CommandError("txnOps", this.#limits.maxTxnOps));
  }

  /** A string has at least as many bytes as characters. A later operation may still be a job, which raises the limit. */
  takeBytes<T>(value: T, isJob = false): T {
    this.#hasJobs ||= isJob;
    if (typeof value === "string" || ArrayBuffer.isView(value)) this.#bytes += (value as { readonly length: number }).length;
    if (!(this.#bytes > maxTxnBytes(this.#limits, true))) return value;
    throw packingError(new CommandError("requestBytes", maxTxnBytes(this.#limits, this.#hasJobs)));
  }
}
