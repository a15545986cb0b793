/**
 * Appends entries to a machine's log, and truncates it. Each entry is a key of its own, so that compacting the store's
 * history loses none, and the order of the entries is that of their revisions.
 */
import type { CallOptions, Revision } from "../../../client/kv.ts";
import type { Primitives } from "../../../client/primitives.ts";
import type { FeatureHost } from "../../../client/scope/scope.ts";
import type { Comparison, Op } from "../../../client/transaction.ts";
import { randomSecret } from "../../../host/random.ts";
import { MACHINE_TIME_REFRESH_MS } from "../limits.ts";
import { encodeLogEntry, packValue, sortableNumber, type MachineKeys, type MachineLogEntry } from "../format.ts";

/** The local clock is used as long as it is this close to the timestamps of the cluster. */
const CLOCK_TOLERANCE_MS = 1_000;
/** Timestamps that are equal although they lie this far apart have stopped. */
const TIMESTAMP_PROBE_MS = 20;

export interface AppendOptions extends CallOptions {
  readonly compare?: readonly Comparison[];
  readonly also?: readonly Op[];
}

export class MachineLog {
  readonly client: Primitives;
  readonly keys: MachineKeys;
  /** Identifies this handle. */
  readonly session: string;
  /** The revision at which the machine was created, which tells it from a later one of the same name. */
  createdAt: Revision = 0;
  readonly #host: FeatureHost;
  #sequence = 0;
  /** The cluster's time minus the monotonic clock. A process with a wrong clock must not move the machine's time for good. */
  #timeOffsetMs: number;
  #timeRefreshedAt = Number.NEGATIVE_INFINITY;
  /** The machine's steady clock minus the monotonic clock. */
  #steadyOffsetMs = Number.NEGATIVE_INFINITY;

  constructor(client: Primitives, host: FeatureHost, keys: MachineKeys) {
    this.client = client;
    this.keys = keys;
    this.session = randomSecret(host.random);
    this.#host = host;
    this.#timeOffsetMs = host.clock.wallNow() - this.elapsedNow();
  }

  /** Keeps a write from bringing back a machine that has been deleted. */
  get exists(): Comparison {
    return { key: this.keys.head, createRevision: this.createdAt };
  }

  /** A key starts with the revision that its writer has applied, which is below its own. truncate() relies on that. */
  nextKey(appliedRevision: Revision): string {
    return `${this.keys.log}${sortableNumber(appliedRevision)}-${this.session}-${this.#sequence++}`;
  }

  /** Resolves with the entry's revision, or with undefined if a comparison fails or the machine has been deleted. */
  async append(key: string, entry: MachineLogEntry | Uint8Array, options: AppendOptions): Promise<Revision | undefined> {
    const { compare = [], also = [], signal, timeoutMs } = options;
    const value = packValue("kind" in entry ? encodeLogEntry(entry) : entry);
    const success = [{ put: key, value }, { put: this.keys.head, value: "" }, ...also];
    const sentAt = this.elapsedNow();
    const { succeeded, revision } = await this.client.txn({ compare: [this.exists, ...compare], success }, { signal, timeoutMs });
    if (succeeded && sentAt >= this.#timeRefreshedAt + MACHINE_TIME_REFRESH_MS) void this.refreshTime(revision, sentAt);
    return succeeded ? revision : undefined;
  }

  /** Deletes the entries up to `revision`. Any that sort after a later entry are left to the next call. */
  async truncate(revision: Revision, options: CallOptions): Promise<void> {
    const start = this.keys.log;
    const end = start + sortableNumber(revision);
    const { kvs } = await this.client.range(
      { start, end },
      { ...options, keysOnly: true, limit: 1, minModRevision: revision + 1 },
    );
    const range = { start, end: kvs[0]?.key ?? end };
    // An entry that was delayed can still arrive in the range.
    const compare = [this.exists, { range, modRevision: { lessThan: revision + 1 } }];
    await this.client.txn({ compare, success: [{ delete: range }] }, options);
  }

  elapsedNow(): number {
    const { clock } = this.#host;
    return clock.elapsedNow?.() ?? clock.now();
  }

  clusterNow(): number {
    return Math.round(this.#timeOffsetMs + this.elapsedNow());
  }

  /** Returns the machine's steady clock. It continues from the highest reading in the log, so it never runs fast. */
  steadyNow(): number {
    return Math.floor(this.#steadyOffsetMs + this.elapsedNow());
  }

  onSteadyTime(clockMs: number): void {
    this.#steadyOffsetMs = Math.max(this.#steadyOffsetMs, clockMs - Math.floor(this.elapsedNow()));
  }

  /** Takes the time from the timestamp of a write that was sent at `sentAt`, and has just been acknowledged. Never rejects. */
  async refreshTime(revision: Revision, sentAt: number): Promise<void> {
    const [now, wallMs] = [this.elapsedNow(), this.#host.clock.wallNow()];
    this.#timeRefreshedAt = now;
    try {
      const writtenMs = await this.#timeOf(revision);
      if (writtenMs === undefined) return;
      const isBehind = wallMs < writtenMs - CLOCK_TOLERANCE_MS;
      const trustsOwn = isBehind
        ? await this.#haveTimestampsStopped(writtenMs)
        : wallMs <= writtenMs + (now - sentAt) + CLOCK_TOLERANCE_MS;
      this.#timeOffsetMs = (trustsOwn ? wallMs : writtenMs) - now;
    } catch {
      // The next refresh tries again.
    }
  }

  /** The store's timestamps never go back, so after a clock that was ahead they stand still until that time has come. */
  async #haveTimestampsStopped(writtenMs: number): Promise<boolean> {
    await new Promise<void>((resolve) => this.#host.clock.setTimer(TIMESTAMP_PROBE_MS, resolve));
    const { revision } = await this.client.txn({ compare: [this.exists], success: [{ put: this.keys.clock, value: "" }] });
    return (await this.#timeOf(revision)) === writtenMs;
  }

  async #timeOf(revision: Revision): Promise<number | undefined> {
    return (await this.client.getRevisionTime(revision))?.getTime();
  }
}
