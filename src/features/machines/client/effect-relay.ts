/**
 * Moves effects from the outbox to their queues. One transaction adds the jobs, appends the entry that takes them out of the
 * outbox, and advances a key that names the last of them. It compares that key, so each effect becomes a job exactly once.
 */
import type { Revision } from "../../../client/kv.ts";
import { isOutage } from "../../../client/scope/feature-errors.ts";
import { EngineError } from "../../../errors.ts";
import { Wakeup } from "../../../host/async/wakeup.ts";
import { nextBackoff } from "../../../host/time/backoff.ts";
import { MACHINE_BACKOFF_MS_MAX, MACHINE_BACKOFF_MS_MIN } from "../limits.ts";
import type { EffectBacklog, EffectRow } from "./effect-outbox.ts";
import type { EffectQueues } from "./effect-queues.ts";
import type { EntryPosition } from "./machine-log.ts";
import type { MachineReplica } from "./machine-replica.ts";
import type { MachineRuntime } from "./machine-runtime.ts";
import type { ProcessRegistry } from "./process-registry.ts";
import { ProcessTurn } from "./process-turn.ts";

/** A transaction has far fewer jobs than an entry has commands, so several are in flight. */
const TRANSACTIONS_PER_STEP = 16;
/** The key of the last effect, the clock's key and the entry. */
const OTHER_OPS = 3;
/** About what a job takes in a request, beside its prefix and its payload. */
const JOB_BYTES = 768;
/** Escaping an encoded payload again at most doubles it. */
const ESCAPE_FACTOR = 2;

export interface RelayHost {
  /** Returns the replica, if entries may be appended. */
  serving(): MachineReplica | undefined;
  /** Returns the last entry that a verdict can no longer retract. */
  settledRevision(): Revision;
}

export class EffectRelay {
  readonly #runtime: MachineRuntime;
  readonly #registry: ProcessRegistry;
  readonly #queues: EffectQueues;
  readonly #host: RelayHost;
  /** Each name has a loop of its own, so that a full queue holds up no other. */
  readonly #wakeups = new Map<string, Wakeup>();

  constructor(runtime: MachineRuntime, registry: ProcessRegistry, queues: EffectQueues, host: RelayHost) {
    this.#runtime = runtime;
    this.#registry = registry;
    this.#queues = queues;
    this.#host = host;
    runtime.stopped.onCancel(() => this.#wakeups.forEach((wakeup) => wakeup.notify()));
  }

  notify(): void {
    for (const [effect, { rows }] of this.#host.serving()?.effects.byName ?? [])
      if (rows.length > 0) this.#wakeups.getOrInsertComputed(effect, () => this.#start(effect)).notify();
  }

  #start(effect: string): Wakeup {
    const { host, stopped } = this.#runtime;
    const wakeup = new Wakeup(host.clock);
    const turn = new ProcessTurn(this.#registry);
    let pendingSince: number | undefined;
    let backoffMs = 0;
    const step = async (): Promise<void> => {
      const replica = this.#host.serving();
      const backlog = replica?.effects.byName.get(effect);
      const now = host.clock.now();
      const isPending = backlog?.rows[0] !== undefined && backlog.rows[0][1] <= this.#host.settledRevision();
      pendingSince = isPending ? (pendingSince ?? now) : undefined;
      const startAt = isPending ? turn.startOf(pendingSince!, backlog.relayedId, now) : Number.POSITIVE_INFINITY;
      if (startAt > now) return await wakeup.wait(startAt - now);
      try {
        // If a comparison fails, another process was faster, which the replica is about to see.
        if (await this.#relay(replica!, effect, backlog!)) turn.onOwnProgress(backlog!.relayedId);
        else await wakeup.wait(MACHINE_BACKOFF_MS_MIN);
        backoffMs = 0;
      } catch (error) {
        if (!EngineError.is(error, "OVERLOADED") || !isOutage(error)) throw error;
        this.#runtime.warn(`cannot queue the effect ${effect}: ${error.message}`);
        backoffMs = nextBackoff(backoffMs, MACHINE_BACKOFF_MS_MIN, MACHINE_BACKOFF_MS_MAX);
        await stopped.sleep(host.clock, backoffMs);
      }
    };
    void this.#runtime.repeat(step, { isEssential: false });
    return wakeup;
  }

  /** Resolves with whether some effects have left the outbox. */
  async #relay(replica: MachineReplica, effect: string, { rows, relayedId }: EffectBacklog): Promise<boolean> {
    const appends: Promise<EntryPosition | undefined>[] = [];
    for (const batch of this.#toBatches(rows).take(TRANSACTIONS_PER_STEP)) {
      appends.push(this.#append(replica, effect, relayedId, batch));
      relayedId = batch.at(-1)![0];
    }
    // A transaction that fails makes the comparisons of the later ones fail too.
    const outcomes = await Promise.allSettled(appends);
    const last = outcomes.flatMap((outcome) => (outcome.status === "fulfilled" && outcome.value) || []).at(-1);
    if (last === undefined) return (await appends[0]) !== undefined;
    await this.#runtime.waits.until(() => replica.position.revision >= last.revision || this.#host.serving() !== replica);
    return true;
  }

  *#toBatches(rows: readonly EffectRow[]): Generator<EffectRow[], void> {
    const { host, log } = this.#runtime;
    const settledRevision = this.#host.settledRevision();
    const maxBytes = log.keys.maxValueBytes(host.maxRequestBytes);
    const jobBytes = JOB_BYTES + Buffer.byteLength(log.keys.prefix);
    let [batch, bytes] = [[] as EffectRow[], 0];
    for (const row of rows) {
      if (row[1] > settledRevision) break;
      const rowBytes = jobBytes + ESCAPE_FACTOR * Buffer.byteLength(row[2]);
      if (batch.length > 0 && (batch.length + OTHER_OPS >= host.maxTxnOps || bytes + rowBytes > maxBytes)) {
        yield batch;
        [batch, bytes] = [[], 0];
      }
      batch.push(row);
      bytes += rowBytes;
    }
    if (batch.length > 0) yield batch;
  }

  #append(
    { position }: MachineReplica,
    effect: string,
    relayedId: number,
    batch: readonly EffectRow[],
  ): Promise<EntryPosition | undefined> {
    const { log, stopped } = this.#runtime;
    const key = log.keys.relays + effect;
    const [throughId] = batch.at(-1)!;
    return log.append(
      log.nextKey(position.revision),
      { kind: "relay", effect, throughId },
      {
        format: position.format,
        compare: [relayedId === 0 ? { key, exists: false } : { key, value: String(relayedId) }],
        also: [{ put: key, value: String(throughId) }, ...batch.map((row) => this.#queues.toJobOp(effect, row))],
        signal: stopped.signal,
      },
    );
  }
}
