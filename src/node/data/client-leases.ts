/**
 * Serves lookups of leased records, and passes this member's read lease on to clients that keep copies of them.
 *
 * A client's lease ends no later than its member's, so every timeout of consensus/read-leases.ts covers it too. Before that, the
 * member confirms an entry only if it has applied it, and no client can serve an outdated copy of a record that the entry names.
 * That includes entries that change nothing:
 *
 *   1. A client holds a session, and is blocked.
 *   2. A logout deletes the session, and waits for that client.
 *   3. A second logout finds nothing to delete. If it did not wait too, the client could serve the session after it.
 *
 * No entry waits for the records that it evicts or that expire, because no caller is promised anything about those.
 */
import { EMPTY_BYTES, equalBytes, mapKey } from "../../core/bytes.ts";
import { principalOf } from "../../core/kv/auth/caller.ts";
import type { CommandReader } from "../../core/kv/commands/command.ts";
import { commandSetOf } from "../../core/kv/commands/command-table.ts";
import { recordKeyOfText, splitRecordKey } from "../../core/kv/unversioned/record-format.ts";
import type { UnversionedStore } from "../../core/kv/unversioned/unversioned-store.ts";
import { NODE_FEATURES } from "../../features/node.ts";
import type { Random } from "../../host/random.ts";
import type { Clock } from "../../host/time/clock.ts";
import type { Call } from "../../protocol/call-table.ts";
import * as leased from "../../protocol/leased-lookup.ts";
import type { LeasedLookup } from "../../protocol/leased-lookup.ts";
import type { CallId } from "../../protocol/messages.ts";
import { READ_LEASE_MS } from "../consensus/read-leases.ts";
import type { Coverage, LeaseClients, ReadLease } from "../context/replicated-state.ts";
import type { FeatureLookups, LookupContext, LookupWait, LookupWaits } from "../feature-hooks.ts";
import { ClientHolder, type HolderUsage, type HolderUser } from "./client-holder.ts";
import { LeaseProbation, USER_PROBATION } from "../consensus/lease-probation.ts";
import { HOLDER_SWEEP_INTERVAL_MS } from "../limits.ts";

/** Beyond these limits, clients read through the member. */
export const HOLDERS_MAX = 1_024;
const TRACKED_BYTES_MAX = 16 << 20;
/** The part of either limit that one user may take, of what the others have left. */
const USER_SHARE = 3 / 4;
/** Beyond this part of the bytes, clients release cold copies, so that there is usually space for new ones. */
const CROWDED_SHARE = 7 / 8;
/** A larger value would displace too many other copies. */
const COPY_BYTES_MAX = 1 << 20;
/** A result ends with the record that takes it beyond this size. */
const RESULT_BYTES = 1 << 20;
const NO_HOLDER = { epoch: 0, version: 0, leaseMs: 0, resetVersion: 0, invalidations: [] };

const KINDS = new Map(NODE_FEATURES.flatMap(({ leasedRecords: kind }) => (kind ? [[kind.table, kind.entries] as const] : [])));

export interface ClientLeasesOptions {
  readonly clock: Clock;
  readonly random: Random;
  settledSequence(): number;
}

/** A LeasedTarget, and the holders under its command's prefix. */
interface Target {
  readonly holders: ReadonlyMap<string, ClientHolder>;
  readonly name: string;
  readonly isPrefix: boolean;
  readonly writerEpoch: number;
}

export class ClientLeases implements LeaseClients, FeatureLookups<LeasedLookup>, LookupWaits<LeasedLookup> {
  readonly waits: LookupWaits<LeasedLookup> = this;
  readonly accepts: (query: object) => boolean = leased.isLeasedLookup;
  /** This member's own lease. */
  lease: ReadLease = { index: 0, until: 0, wallUntil: 0 };
  coverageGrowsAt: number = Number.POSITIVE_INFINITY;
  readonly #context: LookupContext;
  readonly #options: ClientLeasesOptions;
  /** By prefix, and then by principal and ID. */
  readonly #holders = new Map<string, Map<string, ClientHolder>>();
  /** Most writes have the prefix of the last, and comparing it costs much less than converting and hashing it. */
  #lastPrefix = { bytes: EMPTY_BYTES, key: "" };
  /** By principal, and only while they have holders. */
  readonly #users = new Map<string, HolderUser>();
  #total: HolderUsage = { holders: 0, bytes: 0 };
  /** The holders for which entries may be waiting. */
  readonly #delaying = new Set<ClientHolder>();
  readonly #polls = new Map<CallId, ClientHolder>();
  #lastLeaseUntil = Number.NEGATIVE_INFINITY;
  /** Until then, clients may hold leases of which nothing is known: from this member's last process, or its last state. */
  #unknownUntil: number;
  #sweepAt = Number.POSITIVE_INFINITY;
  /** The entry that is being applied, and the version of the auth store before it. */
  #index = 0;
  #authVersion = 0;
  /** What its commands concern. */
  #targets: Target[] = [];
  #hasAuthCommand = false;

  constructor(context: LookupContext, options: ClientLeasesOptions) {
    this.#context = context;
    this.#options = options;
    this.#unknownUntil = options.clock.now() + READ_LEASE_MS;
  }

  coverage(now: number): Coverage {
    if (now < this.#unknownUntil) {
      this.coverageGrowsAt = this.#unknownUntil;
      return { index: 0, except: [] };
    }
    const { appliedIndex } = this.#context.machine;
    // No lease is granted until the index of this member's own has been applied.
    if (now >= this.#lastLeaseUntil) {
      this.coverageGrowsAt = Number.POSITIVE_INFINITY;
      return { index: Math.max(appliedIndex, this.lease.index), except: [] };
    }
    this.coverageGrowsAt = this.#lastLeaseUntil;
    return { index: appliedIndex, except: this.#delaying.size === 0 ? [] : this.#collectDelayed(now) };
  }

  #collectDelayed(now: number): number[] {
    const delayed = new Set<number>();
    for (const holder of this.#delaying)
      this.coverageGrowsAt = Math.min(this.coverageGrowsAt, holder.collectDelayed(delayed, now));
    return [...delayed];
  }

  onEntryBegin(index: number): void {
    this.#index = index;
    this.#authVersion = this.#context.machine.authStore.version;
  }

  onEntryEnd(): void {
    const hasAuthChanged = this.#context.machine.authStore.version !== this.#authVersion;
    if (hasAuthChanged || this.#hasAuthCommand) this.#awaitUsers(hasAuthChanged);
    this.#hasAuthCommand = false;
    if (this.#targets.length === 0) return;
    const now = this.#options.clock.now();
    for (const { holders, name, isPrefix, writerEpoch } of this.#targets)
      for (const holder of holders.values())
        if (holder.epoch !== writerEpoch && holder.delay(this.#index, name, isPrefix, now)) this.#delaying.add(holder);
    this.#targets = [];
  }

  /** After any change to users or roles, each user's copies must be read again, which authorizes them. */
  #awaitUsers(hasAuthChanged: boolean): void {
    const now = this.#options.clock.now();
    for (const holders of this.#holders.values())
      for (const holder of holders.values()) {
        if (holder.user === undefined) continue;
        if (hasAuthChanged) holder.invalidateAll();
        if (holder.delay(this.#index, "", true, now)) this.#delaying.add(holder);
      }
  }

  readonly #onChange = (key: Uint8Array): void => {
    const parts = splitRecordKey(key);
    const holders = this.#holdersOf(parts.prefix);
    if (holders === undefined) return;
    const name = mapKey(parts.name);
    for (const holder of holders.values()) holder.invalidate(name);
  };

  /** A command without a set changes users or roles. */
  readonly #onCommand = (reader: CommandReader): void => {
    if (this.#holders.size === 0) return;
    const commandSet = commandSetOf(reader.op);
    if (commandSet === undefined) return void (this.#hasAuthCommand = true);
    const holders = this.#holdersOf(reader.key());
    const command = holders && reader.record(commandSet);
    const target = command && commandSet.declaration.leasedTarget?.(command);
    if (holders === undefined || target === undefined) return;
    this.#targets.push({ holders, name: mapKey(target.name), isPrefix: target.isPrefix, writerEpoch: target.holder });
  };

  #holdersOf(prefix: Uint8Array): ReadonlyMap<string, ClientHolder> | undefined {
    if (!equalBytes(prefix, this.#lastPrefix.bytes)) this.#lastPrefix = { bytes: new Uint8Array(prefix), key: mapKey(prefix) };
    return this.#holders.get(this.#lastPrefix.key);
  }

  /** Runs before the entries of this iteration are applied, so that a client's own write does not have to invalidate its copy. */
  onArrived(call: Call<"lookup">, query: LeasedLookup): void {
    const holder = this.#find(call, query);
    if (holder === undefined) return;
    const { epoch, released } = query.holder!;
    const version = epoch === holder.epoch ? query.holder!.version : 0;
    if (this.#delaying.has(holder)) this.coverageGrowsAt = 0;
    holder.acknowledge(version);
    for (const name of released) holder.release(name, version);
  }

  read(call: Call<"lookup">, query: LeasedLookup): Uint8Array {
    const now = this.#options.clock.now();
    const holder = this.#find(call, query) ?? this.#register(call, query, now);
    if (holder !== undefined) holder.seenAt = now;
    const header = holder?.beginResult(query.holder!.wantsLease ? this.#offerMs(now) : 0, now) ?? NO_HOLDER;
    if (holder !== undefined) this.#lastLeaseUntil = Math.max(this.#lastLeaseUntil, holder.leaseUntil);
    const records: leased.FoundRecord[] = [];
    let bytes = 0;
    for (const name of query.names) {
      if (bytes > RESULT_BYTES) break;
      const { sequence, value } = this.#readRecord(call, query, name);
      const isTracked = holder?.isFull === false && (value?.length ?? 0) <= COPY_BYTES_MAX && !this.#isCrowded(holder);
      if (isTracked) holder.track(name);
      records.push({ name, isTracked, sequence, value });
      bytes += value?.length ?? 0;
    }
    const clusterMs = this.#context.machine.data.wallMsAt(this.#context.clockMs());
    const settledSequence = this.#options.settledSequence();
    const { epoch, version, leaseMs, resetVersion, invalidations } = header;
    return leased.encodeLeasedResult({
      clusterMs,
      settledSequence,
      epoch,
      version,
      leaseMs,
      resetVersion,
      isCrowded: holder !== undefined && this.#isCrowded(holder, CROWDED_SHARE),
      invalidations,
      records,
    });
  }

  #isCrowded({ user }: ClientHolder, share = 1): boolean {
    return !hasCapacity(share * TRACKED_BYTES_MAX, this.#total.bytes, user?.bytes);
  }

  #offerMs(now: number): number {
    const { index, until, wallUntil } = this.lease;
    if (this.#context.machine.appliedIndex < index) return 0;
    return Math.max(0, Math.min(leased.CLIENT_LEASE_MS, until - now, wallUntil - this.#options.clock.wallNow()));
  }

  #readRecord({ key }: Call<"lookup">, { table }: LeasedLookup, name: string): Pick<leased.FoundRecord, "sequence" | "value"> {
    const store = this.#storeOf(table);
    const { entryTag, entryType } = KINDS.get(table)!;
    const ref = store.find(recordKeyOfText(key, entryTag, name));
    if (ref === 0 || store.header(ref).type !== entryType) return { sequence: 0, value: undefined };
    return { sequence: store.sequenceOf(ref), value: store.value(ref) };
  }

  #storeOf(table: leased.RecordTableName): UnversionedStore {
    const { data } = this.#context.machine;
    return table === "records" ? data.unversioned : data.evictable;
  }

  #find(call: Call<"lookup">, { holder }: LeasedLookup): ClientHolder | undefined {
    return holder && this.#holdersOf(call.key)?.get(holderKey(call, holder));
  }

  /** A lookup without names creates no holder, because it is exempt from rate limits. */
  #register(call: Call<"lookup">, { table, names, holder: request }: LeasedLookup, now: number): ClientHolder | undefined {
    if (request === undefined || names.length === 0) return undefined;
    const principal = principalOf(call.caller);
    const user = call.caller && (this.#users.get(principal) ?? createUser());
    if (!hasCapacity(HOLDERS_MAX, this.#total.holders, user?.holders)) return undefined;
    if (user !== undefined) this.#users.set(principal, user);
    const { random } = this.#options;
    const holder = new ClientHolder(random.uint32() * 2 ** 20 + (random.uint32() >>> 12) + 1, user, this.#total);
    const prefix = mapKey(call.key);
    this.#holders.set(
      prefix,
      (this.#holders.get(prefix) ?? new Map<string, ClientHolder>()).set(holderKey(call, request), holder),
    );
    this.#sweepAt = Math.min(this.#sweepAt, now + HOLDER_SWEEP_INTERVAL_MS);
    this.#storeOf(table).observer = { type: KINDS.get(table)!.entryType, onChange: this.#onChange };
    this.#context.machine.observeLeasedCommands(this.#onCommand);
    return holder;
  }

  get count(): number {
    return this.#polls.size;
  }

  get deadline(): number {
    return this.#sweepAt;
  }

  mustWait(call: Call<"lookup">, query: LeasedLookup): boolean {
    const holder = this.#find(call, query);
    return holder !== undefined && holder.epoch === query.holder!.epoch && !holder.updateDelayed(this.#options.clock.now());
  }

  add(poll: LookupWait<LeasedLookup>): void {
    const holder = this.#find(poll.call, poll.query)!;
    this.#endPoll(holder);
    holder.poll = poll;
    this.#polls.set(poll.call.call, holder);
  }

  step(now: number): void {
    if (this.#delaying.size === 0 && now < this.#sweepAt) return;
    for (const holder of this.#delaying) {
      if (holder.updateDelayed(now)) this.#endPoll(holder);
      else this.#delaying.delete(holder);
    }
    if (now >= this.#sweepAt) this.#sweep(now);
  }

  #sweep(now: number): void {
    for (const [prefix, holders] of this.#holders) {
      for (const [key, holder] of holders) {
        const isIdle = now >= holder.seenAt + leased.HOLDER_IDLE_MS;
        if (isIdle || now + HOLDER_SWEEP_INTERVAL_MS >= (holder.poll?.waitUntil ?? 0)) this.#endPoll(holder);
        if (!isIdle) continue;
        holders.delete(key);
        holder.close();
      }
      if (holders.size === 0) this.#holders.delete(prefix);
    }
    for (const [principal, { holders }] of this.#users) if (holders === 0) this.#users.delete(principal);
    this.#sweepAt = this.#holders.size === 0 ? Number.POSITIVE_INFINITY : now + HOLDER_SWEEP_INTERVAL_MS;
    if (this.#holders.size === 0) for (const table of KINDS.keys()) this.#storeOf(table).observer = undefined;
  }

  #endPoll({ poll }: ClientHolder): void {
    if (poll === undefined) return;
    this.cancel(poll.call.call);
    this.#context.resume(poll);
  }

  /** A lost connection ends no lease, because the client may not have noticed it. */
  cancel(call: CallId): void {
    const holder = this.#polls.get(call);
    if (this.#polls.delete(call)) holder!.poll = undefined;
  }

  /** A snapshot does not say what has changed, so every holder starts a new epoch. */
  clear(): readonly LookupWait<LeasedLookup>[] {
    const polls = Array.from(this.#polls.values(), ({ poll }) => poll as LookupWait<LeasedLookup>);
    this.#unknownUntil = Math.max(this.#unknownUntil, this.#lastLeaseUntil);
    this.#holders.clear();
    this.#users.clear();
    this.#delaying.clear();
    this.#targets = [];
    this.#polls.clear();
    this.#total = { holders: 0, bytes: 0 };
    return polls;
  }
}

function createUser(): HolderUser {
  return { holders: 0, bytes: 0, probation: new LeaseProbation(USER_PROBATION) };
}

function hasCapacity(max: number, used: number, usedByUser = 0): boolean {
  return usedByUser < USER_SHARE * (max - used + usedByUser);
}

/** No user can acknowledge an invalidation for another. */
function holderKey({ caller }: Call<"lookup">, { id }: leased.HolderRequest): string {
  return `${id.length} ${id}${principalOf(caller)}`;
}
