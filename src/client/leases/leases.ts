/** Implements the lease calls. Leases held by this application are tracked in held-leases.ts. */
import { stepTimeoutMs, timeoutClock } from "../../host/time/clock.ts";
import { leaseFromWords } from "../../core/kv/table/lease-id.ts";
import { unpackLeaseKeys } from "../../core/kv/reads/lease-reads.ts";
import { EngineError, invalidArgument, withOverallTimeout, overLimitError } from "../../errors.ts";
import { randomLeaseId, type Random } from "../../host/random.ts";
import { LeaseDeadline, readClocks, type ClockReading } from "../../protocol/leases/lease-deadline.ts";
import { RETRY_AFTER_RESOURCE_MS } from "../../host/limits.ts";
import { CALL_OPTIONS, checkLeaseTiming, checkFlag, checkOptions } from "../validation.ts";
import { toLeaseId } from "../calls/arguments.ts";
import type { SenderContext } from "../calls/client-context.ts";
import type { CallOptions, LeaseId } from "../kv.ts";
import type { Lease, LeaseInfo, LeaseOptions, Leases } from "../lease.ts";
import type { Caller } from "../../core/kv/auth/caller.ts";
import type { HeldLeases } from "./held-leases.ts";
import { IS_FEATURE_LEASE, OUTLASTS_OUTAGES } from "../internal-calls.ts";
import { waitForCluster } from "../cluster/cluster-wait.ts";
import type { FeatureLease } from "./feature-leases.ts";
import { APP_LAG_MS_DEFAULT } from "../limits.ts";

/** Maximum number of leases that one engine keeps alive. Each has a timer and a slot in shared memory. */
const KEEP_ALIVE_LEASES_MAX = 100_000;
/** Number of random IDs tried when granting a lease. They practically never collide, so a few attempts suffice. */
const CLIENT_LEASE_ID_ATTEMPTS_MAX = 4;
const LINEARIZABLE = { consistency: "linearizable", minRevision: 0 } as const;
const KNOWN_GET: ReadonlySet<string> = new Set([...CALL_OPTIONS, "keys"]);
const KNOWN_LEASE: ReadonlySet<string> = new Set([...CALL_OPTIONS, "ttlMs", "id", "keepAlive", "maxAppLagMs"]);

interface Grant {
  readonly id: LeaseId;
  readonly sentAt: ClockReading;
}

interface InternalLeaseOptions {
  readonly [IS_FEATURE_LEASE]?: true;
  readonly [OUTLASTS_OUTAGES]?: true;
}

/** One per engine and one per user client. */
export class LocalLeases implements Leases {
  readonly #context: SenderContext;
  readonly #random: Random;
  readonly #heldLeases: HeldLeases;
  readonly #caller: Caller | undefined;

  constructor(context: SenderContext, random: Random, heldLeases: HeldLeases, caller?: Caller) {
    this.#heldLeases = heldLeases;
    this.#caller = caller;
    this.#context = context;
    this.#random = random;
  }

  async lease(options: Partial<LeaseOptions> & InternalLeaseOptions = {}): Promise<Lease> {
    checkOptions(options, KNOWN_LEASE, "options");
    // Features retry by themselves, and a second grant of a chosen ID could collide with the first.
    if (options.keepAlive === false || options.id !== undefined) return await this.#lease(options);
    const { clock, settings } = this.#context;
    return await waitForCluster({ clock, log: settings.log }, "lease()", options, () => this.#lease(options));
  }

  async #lease(options: Partial<LeaseOptions> & InternalLeaseOptions): Promise<Lease> {
    const { ttlMs, keepAlive = true, maxAppLagMs = APP_LAG_MS_DEFAULT, signal } = options;
    const isFeatureLease = options[IS_FEATURE_LEASE] === true;
    const requestedId = options.id === undefined ? undefined : toLeaseId(options.id);
    const { clock, settings } = this.#context;
    checkFlag(keepAlive, "keepAlive");
    if (ttlMs === undefined) throw invalidArgument("ttlMs", "is required");
    checkLeaseTiming({ ttlMs, maxAppLagMs }, keepAlive ? settings.minKeepAliveTtlMs : 1, isFeatureLease ? "leaseTtlMs" : "ttlMs");
    if (keepAlive && this.#heldLeases.count >= KEEP_ALIVE_LEASES_MAX) {
      const message = `too many kept-alive leases on this engine (limit ${KEEP_ALIVE_LEASES_MAX})`;
      throw overLimitError(message, "keepAliveLeases", KEEP_ALIVE_LEASES_MAX, RETRY_AFTER_RESOURCE_MS);
    }
    const timeoutMs = this.#context.timeout(options.timeoutMs, signal);
    const callClock = timeoutClock(clock, timeoutMs);
    const deadline = callClock.now() + (timeoutMs ?? settings.timeoutMs);
    const slot = new LeaseDeadline();
    // Features always pass an ID, so `requestedId` is set.
    const entry: FeatureLease | undefined = isFeatureLease
      ? { id: requestedId!, caller: this.#caller, slot, handle: undefined }
      : undefined;
    const onEnded = entry === undefined ? () => {} : this.#heldLeases.ofFeatures.add(entry);
    try {
      // Pass the full timeout rather than the remaining time, because writes share a batch only if their timeouts are equal.
      const countsOutages = isFeatureLease && options[OUTLASTS_OUTAGES] !== true;
      const granted = await this.#grant(requestedId, { ttlMs, countsOutages }, timeoutMs, signal);
      slot.extend(granted.sentAt, ttlMs);
      let { sentAt } = granted;
      if (slot.remainingMs(readClocks(clock)) < ttlMs / 3) {
        // The response was slow, perhaps because of a failover. Nothing relies on the lease yet, so
        // restart its TTL.
        sentAt = readClocks(clock);
        await this.#renew(granted.id, stepTimeoutMs(callClock, Math.max(1, deadline - callClock.now())), signal);
        slot.extend(sentAt, ttlMs);
      }
      const renewal = keepAlive ? { sentAt: sentAt.now, maxAppLagMs, caller: this.#caller } : undefined;
      const lease = this.#heldLeases.hold({ id: granted.id, ttlMs, slot, leases: this, onEnded }, renewal);
      if (entry !== undefined) entry.handle = lease;
      // The node must learn of the lease before the caller can block this thread. The await lets
      // leases granted together share one message.
      await Promise.resolve();
      if (keepAlive) this.#heldLeases.flush();
      return lease;
    } catch (error) {
      onEnded();
      throw withOverallTimeout(error, timeoutMs ?? settings.timeoutMs);
    }
  }

  async #grant(
    requestedId: LeaseId | undefined,
    { ttlMs, countsOutages }: { readonly ttlMs: number; readonly countsOutages: boolean },
    timeoutMs: number | undefined,
    signal: AbortSignal | undefined,
  ): Promise<Grant> {
    const { clock } = this.#context;
    for (let attempt = 1; ; attempt++) {
      const id = requestedId ?? randomLeaseId(this.#random);
      const sentAt = readClocks(clock);
      try {
        await this.#context.command({ signal, timeoutMs }, (batch) => batch.grantLease(id, ttlMs, { countsOutages }));
        return { id, sentAt };
      } catch (error) {
        if (requestedId !== undefined || attempt === CLIENT_LEASE_ID_ATTEMPTS_MAX || !EngineError.is(error, "ALREADY_EXISTS"))
          throw error;
      }
    }
  }

  async list(options: CallOptions = {}): Promise<readonly LeaseId[]> {
    const call = this.#context.checkCall(options);
    const { count, idHigh, idLow } = await this.#context.request<"leases">(call, { kind: "leases", ...LINEARIZABLE });
    return Array.from({ length: count }, (_, i) => leaseFromWords(idHigh[i]!, idLow[i]!)!);
  }

  async get(id: LeaseId, options: CallOptions & { readonly keys?: boolean | undefined } = {}): Promise<LeaseInfo | undefined> {
    checkOptions(options, KNOWN_GET, "options");
    const { keys = false } = options;
    checkFlag(keys, "keys");
    const lease = toLeaseId(id);
    const { info } = await this.#context.request<"lease">(options, { kind: "lease", lease, keys, ...LINEARIZABLE });
    if (info === undefined) return undefined;
    const { ttlMs, remainingMs } = info;
    return { id: lease, ttlMs, remainingMs, keys: unpackLeaseKeys(info.keys, info.count).map((key) => new Uint8Array(key)) };
  }

  async renew(id: LeaseId, options: CallOptions = {}): Promise<{ readonly ttlMs: number }> {
    const lease = toLeaseId(id);
    const { signal, timeoutMs } = this.#context.checkCall(options);
    return { ttlMs: await this.#renew(lease, timeoutMs, signal) };
  }

  async #renew(id: LeaseId, timeoutMs: number | undefined, signal: AbortSignal | undefined): Promise<number> {
    const ttlMs = await this.#context.command(
      { signal, timeoutMs, writeClass: "renewal" },
      (batch) => batch.renewLeases([id]),
      (result) => result.renewedTtlMs(0),
    );
    if (ttlMs === 0) throw new EngineError("NOT_FOUND", `lease ${id} not found`, { resource: "lease", id });
    return ttlMs;
  }

  async revoke(id: LeaseId, options: CallOptions = {}): Promise<void> {
    const lease = toLeaseId(id);
    await this.#context.command(this.#context.checkCall(options), (batch) => batch.revokeLease(lease));
  }
}
