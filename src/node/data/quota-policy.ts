/**
 * Chooses the storage quota, which is part of the replicated state and outlives the process that set it. An explicit option
 * always applies. A default raises the quota. It lowers only one that would exhaust this process's memory, and only to a size
 * that holds the data, with every failed job.
 */
import type { KvMachine } from "../../core/kv/machine/machine.ts";
import { QUOTA_BYTES_ASSUMED } from "../../core/kv/unversioned/unversioned-store.ts";
import { DATA_BYTES_MAX } from "../../core/limits.ts";
import type { NodeOptions } from "../context/node-options.ts";
import { QUOTA_TOLERANCE } from "../limits.ts";

/** What the data needs is measured in steps of this factor, so that it rarely changes. */
const NEEDED_STEP = 1.01;
const NEEDED_BYTES_MIN = 1 << 20;
/** A quota that the process can bear is lowered further only if the data then takes at most this fraction of it. */
const LOWERED_USE_FRACTION_MAX = 3 / 4;

type QuotaOptions = Pick<NodeOptions, "maxDataBytes" | "quotaCapacity" | "indexBytesFree">;

/** Returns the quota that a leader sets. `neededBytes` is the smallest that holds the data. */
export function chooseQuota(
  { maxDataBytes, quotaCapacity }: QuotaOptions,
  storedBytes: number,
  neededBytes: number,
  keepsFailedJobs: (quotaBytes: number) => boolean,
): number {
  if (quotaCapacity === undefined || maxDataBytes >= storedBytes) return Math.min(maxDataBytes, DATA_BYTES_MAX);
  // A new state has a placeholder, which nobody has chosen.
  const safeBytes = storedBytes === QUOTA_BYTES_ASSUMED ? maxDataBytes : quotaCapacity.safeBytes;
  const { maxBytes } = quotaCapacity;
  if (storedBytes <= safeBytes * QUOTA_TOLERANCE) return storedBytes;
  if (storedBytes <= maxBytes * QUOTA_TOLERANCE)
    return neededBytes <= safeBytes * LOWERED_USE_FRACTION_MAX ? safeBytes : storedBytes;
  const loweredBytes = [safeBytes, maxBytes].find((bytes) => neededBytes <= bytes * QUOTA_TOLERANCE);
  if (loweredBytes === undefined) return storedBytes;
  // Failed jobs would fill any margin, and the next takeover would add another.
  return findSmallest(loweredBytes, Math.ceil(neededBytes), keepsFailedJobs);
}

/** A binary search from `low`. Everything from `high` on must be enough. */
function findSmallest(low: number, high: number, isEnough: (value: number) => boolean): number {
  while (low < high) {
    const middle = Math.floor((low + high) / 2);
    if (isEnough(middle)) high = middle;
    else low = middle + 1;
  }
  return low;
}

export class QuotaPolicy {
  /** The quota that this node sets while it leads. */
  targetBytes = 0;
  /** The quota that it enforces on growth. It is lower if the data has outgrown this process's memory. */
  enforcedBytes = 0;
  /** The smallest quota that holds the data with its history and caches, rounded up by at most two steps. */
  neededBytes: number = NEEDED_BYTES_MIN;
  readonly #options: QuotaOptions;

  constructor(options: QuotaOptions, machine: KvMachine) {
    this.#options = options;
    this.observe(machine);
  }

  /** The option, in proportion to a quota that a larger process has set. */
  get indexBytesFree(): number {
    const { indexBytesFree = Number.POSITIVE_INFINITY, maxDataBytes } = this.#options;
    return Math.floor(indexBytesFree * (this.enforcedBytes / maxDataBytes));
  }

  /** Returns whether a lack of memory, rather than an option, is about to lower a quota that another process has chosen. */
  isLowering({ unversioned: { quotaBytes } }: KvMachine): boolean {
    return this.#options.quotaCapacity !== undefined && this.targetBytes < quotaBytes && quotaBytes !== QUOTA_BYTES_ASSUMED;
  }

  /** Called after entries are applied, and when the state has been replaced. */
  observe(machine: KvMachine): void {
    const { maxDataBytes, quotaCapacity } = this.#options;
    while (!fits(machine, this.neededBytes)) this.neededBytes *= NEEDED_STEP;
    while (this.neededBytes > NEEDED_BYTES_MIN && fits(machine, this.neededBytes / NEEDED_STEP ** 2))
      this.neededBytes /= NEEDED_STEP;
    this.targetBytes = chooseQuota(this.#options, machine.unversioned.quotaBytes, this.neededBytes, (bytes) =>
      fitsFailedJobs(machine, bytes),
    );
    this.enforcedBytes = Math.max(maxDataBytes, Math.min(this.targetBytes, quotaCapacity?.maxBytes ?? 0));
  }
}

function fitsFailedJobs({ data: { budget } }: KvMachine, quotaBytes: number): boolean {
  const kinds = budget.kinds.filter((kind) => kind.survivesTakeover);
  return budget.fits(quotaBytes, kinds);
}

function fits({ usedBytes, data }: KvMachine, quotaBytes: number): boolean {
  return usedBytes + data.evictable.bytes <= quotaBytes && data.budget.fits(quotaBytes);
}
