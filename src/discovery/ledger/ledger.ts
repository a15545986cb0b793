/**
 * The record of a deployment's clusters in a bucket (docs/formats.md). Every object is created once and never changes.
 * Addresses are only hints.
 */
import { formatVersionError, corruptDataError } from "../../storage/storage-errors.ts";
import { checkListingSize, type Bucket } from "../../backup/buckets/bucket.ts";
import { parsedFields } from "../../core/ascii-json.ts";
import { crc32 } from "../../core/checksum.ts";
import { isCount } from "../../core/count.ts";
import { MEMBERS_MAX } from "../../core/limits.ts";
import type { MemberId } from "../../core/raft/configuration.ts";
import { isMemberId } from "../../core/raft/configuration-codec.ts";
import { isWallMs } from "../../core/raft/lease-clock.ts";
import type { Tiebreak } from "../../core/raft/tiebreak.ts";
import { EngineError } from "../../errors.ts";
import { areDialable, formatMemberEndpoints, parseAddress, parseMemberEndpoints } from "../../host/network/address.ts";
import { encodeJson } from "../../host/text.ts";
import { decodeFields } from "../../node/frames/join-frames.ts";
import type { Recovery } from "../../protocol/ledger-messages.ts";
import { assert } from "../../core/assert.ts";

/** A ledger entry takes a few hundred bytes. A larger one is not parsed, because that could exhaust the application's heap. */
export const LEDGER_ENTRY_BYTES_MAX: number = 16 << 10;

export interface GenerationClaim {
  readonly clusterId: string;
  /** The claimant's peer address. Its first endpoint is "host:port". */
  readonly address: string;
  /** The revision at which the cluster started. For a cluster that discovery did not create, it is an estimate. */
  readonly revision: number;
  /** Random, so that a claim that was made again in an emptied bucket differs from the original. */
  readonly nonce: string;
  readonly recovery?: Recovery | undefined;
  /** The earliest cluster from which this one descends without a lost write. Undefined if that is this cluster itself. */
  readonly ancestorId?: string | undefined;
  /** The bucket's epoch when the cluster started, if it has one. */
  readonly epoch?: string | undefined;
  /** Whether it continues from the synchronous backup of a cluster that was fenced, and so has lost nothing. */
  readonly isResumed?: boolean | undefined;
}

/** The promise that a cluster serves only under the cluster lease, and commits only what its backup has. */
export interface SynchronousPeriod {
  /** For how much longer the cluster is new, while it has a leader. At 0, the promise lasts while the leader is alone. */
  readonly remainingMs: number;
  /** The silence after which the lease has ended. It never decreases, so it covers the leases of earlier heartbeats too. */
  readonly silenceMs: number;
}

/** One of a cluster's numbered heartbeats. */
export interface HeartbeatRecord {
  readonly number: number;
  /** The leader's term, or "fence" in the record that ends the cluster. */
  readonly term: number | "fence";
  /** Whether the cluster stops serving CLUSTER_LEASE_MS after its last heartbeat. */
  readonly isLeased: boolean;
  /** A fence has this if its successor loses nothing. */
  readonly synchronous?: SynchronousPeriod | undefined;
  /**
   * Only in the record that precedes the claim: how much longer than the usual silence the claimant may take to start. Without
   * it, two replicas that load slowly would fence each other in turn. Heartbeats during the load would let a claimant with a
   * stalled disk keep a healthy replica waiting forever.
   */
  readonly startMs?: number | undefined;
  /** Random for each opening of a node. It distinguishes two leaders of one term. */
  readonly author?: string | undefined;
  /** The index of a committed configuration. */
  readonly configurationIndex?: number | undefined;
  /** By member, a committed index that was on its disk. */
  readonly durableIndexes?: Readonly<Record<MemberId, number>> | undefined;
  /** In a bucket with epochs, the leader's epoch and wall-clock time. They expose a copy of the bucket. */
  readonly epoch?: string | undefined;
  readonly timeMs?: number | undefined;
}

/** One start of a member. The run that creates a member is number 0, and has no record. */
export interface MemberRun {
  readonly clusterId: string;
  readonly incarnation: string;
  readonly number: number;
  /** Random, and chosen by that start. */
  readonly nonce: string;
}

/** A surviving member's announcement that it uploads its state to the backup, as a base. */
export interface CopyOffer {
  /** The last entry of its log, and when that was written, or 0. */
  readonly term: number;
  readonly index: number;
  readonly fingerprint: string;
  readonly timeMs: number;
}

interface GenerationSeal {
  /** The log index of the cluster's seal. */
  readonly index: number;
  /** The wall-clock time at which the backup was complete. */
  readonly timeMs: number;
  /** An epoch of the bucket in which the cluster had no successor, by default the current one. */
  readonly epoch?: string | undefined;
}

export interface Generation extends GenerationClaim {
  /** Counts from 1. */
  readonly number: number;
  /** The log index of the cluster's seal, once its backup includes that. */
  readonly sealedIndex: number | undefined;
  readonly sealedEpoch?: string | undefined;
  /** When the bucket stored the claim, if it says. A copy in another bucket usually has a later time. */
  readonly storedAtMs: number | undefined;
}

const GENERATIONS = "discovery/generations/";
export const LEDGER_VERSION = 5;

/** Every method rejects as the bucket does, or with CORRUPT or INCOMPATIBLE for an object that it cannot read. */
export class Ledger {
  readonly bucket: Bucket;
  /** If set, reading an entry rejects once the bucket has failed over. */
  readonly epoch: string | undefined;

  constructor(bucket: Bucket, epoch?: string) {
    this.bucket = bucket;
    this.epoch = epoch;
  }

  get url(): string {
    return this.bucket.url;
  }

  /** Returns undefined if no generation was ever claimed. */
  async readNewest(): Promise<Generation | undefined> {
    const newest = { claim: 0, seal: 0 };
    let claimStoredAtMs: number | undefined;
    await this.bucket.list(GENERATIONS, ({ name, storedAt }) => {
      const [, number, kind] = /^(\d{10})_(claim|seal)$/.exec(name.slice(GENERATIONS.length)) ?? [];
      if (kind === "claim" || kind === "seal") newest[kind] = Math.max(newest[kind], Number(number));
      if (kind === "claim" && Number(number) === newest.claim) claimStoredAtMs = storedAt?.getTime();
    });
    const number = Math.max(newest.claim, newest.seal);
    if (number === 0) return undefined;
    const claim = { ...(await this.readClaim(number)), storedAtMs: claimStoredAtMs };
    if (newest.seal < number) return { ...claim, number, sealedIndex: undefined };
    const { index, epoch } = await this.readSeal(number);
    return { ...claim, number, sealedIndex: index, sealedEpoch: epoch };
  }

  async readSeal(number: number): Promise<GenerationSeal> {
    const { index, timeMs, epoch } = await this.#read(nameOf(number, "seal"));
    if (!isCount(index) || !isCount(timeMs)) throw this.#corruptError(nameOf(number, "seal"));
    return { index, timeMs, epoch: parseText(epoch) };
  }

  async readClaim(number: number): Promise<GenerationClaim> {
    const { clusterId, address, revision, nonce, recovery, ancestorId, epoch, isResumed } = await this.#read(
      nameOf(number, "claim"),
    );
    if (!isMemberId(clusterId) || !areDialable(address) || !isCount(revision) || !isMemberId(nonce))
      throw this.#corruptError(nameOf(number, "claim"));
    if (parseAddress(address.split(",")[0]!) === undefined) throw this.#corruptError(nameOf(number, "claim"));
    if (ancestorId !== undefined && !isMemberId(ancestorId)) throw this.#corruptError(nameOf(number, "claim"));
    return {
      clusterId,
      address,
      revision,
      nonce,
      recovery: parseRecovery(recovery),
      ancestorId,
      epoch: parseText(epoch),
      isResumed: isResumed === true || undefined,
    };
  }

  /**
   * Returns an ID that replicas share only if they use the same claim in the same bucket and epoch. It omits the URL of a
   * directory, because each replica may mount that at another path.
   */
  idOf({ nonce }: GenerationClaim): string {
    const location = this.epoch ?? (this.url.startsWith("file:") ? "" : this.url);
    return nonce.slice(0, 8) + crc32(encodeJson({ location })).toString(16).padStart(8, "0");
  }

  /** Returns the newest generation whose claim matches, or undefined if there is none. */
  async find(matches: (claim: GenerationClaim) => boolean, newest: number, oldest = 1): Promise<number | undefined> {
    for (let number = newest; number >= oldest; number--) if (matches(await this.readClaim(number))) return number;
    return undefined;
  }

  has(number: number, kind: "claim" | "seal"): Promise<boolean> {
    return this.bucket.has(nameOf(number, kind));
  }

  /** Only reading the claim back shows who won, because an earlier attempt may have succeeded without a response. */
  async claim(number: number, claim: GenerationClaim): Promise<void> {
    assert(number >= 1, "generations count from 1");
    await this.#create(nameOf(number, "claim"), claim);
  }

  async seal(number: number, seal: GenerationSeal): Promise<void> {
    assert(number >= 1 && seal.index >= 1, "a seal names a claimed generation and an entry of its log");
    const epoch = seal.epoch ?? (await this.bucket.readEpoch?.());
    await this.#create(nameOf(number, "seal"), { ...seal, epoch });
  }

  /** Only readTiebreaker() shows who won. */
  async claimTiebreaker(clusterId: string, { tiebreaker, winner }: Tiebreak): Promise<void> {
    assert(tiebreaker !== "" && winner !== "", "a claim names a tiebreaker and its winner");
    await this.#create(tiebreakerName(clusterId, tiebreaker), { winner });
  }

  /** Returns the winner, or undefined if there is none yet. */
  async readTiebreaker(clusterId: string, tiebreaker: string): Promise<string | undefined> {
    const name = tiebreakerName(clusterId, tiebreaker);
    const winner = (await this.#readIfPresent(name))?.["winner"];
    if (winner !== undefined && !isMemberId(winner)) throw this.#corruptError(name);
    return winner;
  }

  /** Records a run, unless its number is taken. Returns whether the record is this run's. */
  async claimRun(run: MemberRun): Promise<boolean> {
    assert(run.number >= 1, "the run that creates a member is not claimed");
    const isCreated = await this.#create(runName(run), { nonce: run.nonce });
    return isCreated || (await this.#read(runName(run)))["nonce"] === run.nonce;
  }

  /** Returns the nonce that is recorded for a run's number, or undefined if there is none. */
  async readRun(run: MemberRun): Promise<unknown> {
    return (await this.#readIfPresent(runName(run)))?.["nonce"];
  }

  /** Returns the numbers of the stored heartbeats, newest first. Only the newest one counts. */
  async listHeartbeats(clusterId: string): Promise<readonly number[]> {
    const names = await this.#list(heartbeatPrefix(clusterId), /^\d{12}$/);
    return names.map(([name]) => Number(name)).sort((a, b) => b - a);
  }

  /** Reads the newest of the listed heartbeats. Returns undefined if there is none. */
  async readHeartbeat(clusterId: string, [number]: readonly number[]): Promise<HeartbeatRecord | undefined> {
    if (number === undefined) return undefined;
    const fields = await this.#read(heartbeatName(clusterId, number));
    const { term, isLeased, startMs, author, configurationIndex, durableIndexes, epoch, timeMs } = fields;
    const { remainingMs, silenceMs } = parsedFields(fields["synchronous"]);
    if (term !== "fence" && !isCount(term)) throw this.#corruptError(heartbeatName(clusterId, number));
    // A paused process may have written a fence to a number that had been used and deleted.
    const stored = term === "fence" ? await this.listHeartbeats(clusterId) : [number];
    if (stored[0] !== number) return this.readHeartbeat(clusterId, stored);
    const indexes = Object.entries(parsedFields(durableIndexes)).filter((entry): entry is [string, number] => isCount(entry[1]));
    return {
      number,
      term,
      isLeased: isLeased === true,
      synchronous: isCount(remainingMs) && isCount(silenceMs) ? { remainingMs, silenceMs } : undefined,
      startMs: isCount(startMs) ? startMs : undefined,
      author: parseText(author),
      configurationIndex: isCount(configurationIndex) ? configurationIndex : undefined,
      durableIndexes: Object.fromEntries(indexes),
      epoch: parseText(epoch),
      timeMs: isWallMs(timeMs) ? timeMs : undefined,
    };
  }

  async readNewestHeartbeat(clusterId: string): Promise<HeartbeatRecord | undefined> {
    return this.readHeartbeat(clusterId, await this.listHeartbeats(clusterId));
  }

  /** Returns false if the number is taken. */
  addHeartbeat(clusterId: string, { number, ...fields }: HeartbeatRecord): Promise<boolean> {
    assert(number >= 1, "heartbeats count from 1");
    return this.#create(heartbeatName(clusterId, number), fields);
  }

  removeHeartbeat(clusterId: string, number: number): Promise<void> {
    return this.bucket.delete(heartbeatName(clusterId, number));
  }

  async addCopyOffer(clusterId: string, { term, index, fingerprint, timeMs }: CopyOffer): Promise<void> {
    await this.bucket.create(`discovery/copies/${clusterId}/${term}_${index}_${fingerprint}_${timeMs}`, Uint8Array.of(0x0a));
  }

  /** Returns the most up-to-date log first (Raft 5.4.1). */
  async readCopyOffers(clusterId: string): Promise<readonly CopyOffer[]> {
    const names = await this.#list(`discovery/copies/${clusterId}/`, /^(\d{1,16})_(\d{1,16})_([0-9a-f]{8})_(\d{1,15})$/);
    const offers = names.map(([, term, index, fingerprint, timeMs]) => {
      return { term: Number(term), index: Number(index), fingerprint: fingerprint!, timeMs: Number(timeMs) };
    });
    return offers.sort((a, b) => b.term - a.term || b.index - a.index);
  }

  async readAddresses(clusterId: string): Promise<readonly string[]> {
    const prefix = addressPrefix(clusterId);
    const addresses: string[] = [];
    await this.bucket.list(prefix, ({ name }) => {
      const address = name
        .slice(prefix.length)
        .replace(/_([0-9a-f]{2})/g, (_, hex: string) => String.fromCharCode(Number.parseInt(hex, 16)));
      if (areDialable(address) && addresses.length < 2 * MEMBERS_MAX) addresses.push(address);
    });
    return addresses.sort();
  }

  /** Does nothing for the empty address of a replica that only dials. */
  async addAddress(clusterId: string, address: string): Promise<void> {
    if (address !== "") await this.bucket.create(addressName(clusterId, address), Uint8Array.of(0x0a));
  }

  async removeAddress(clusterId: string, address: string): Promise<void> {
    if (address !== "") await this.bucket.delete(addressName(clusterId, address));
  }

  /** Matches the names, without the prefix, against `pattern`, and ignores the others. */
  async #list(prefix: string, pattern: RegExp): Promise<readonly RegExpExecArray[]> {
    const matches: RegExpExecArray[] = [];
    await this.bucket.list(prefix, ({ name }) => {
      const match = pattern.exec(name.slice(prefix.length));
      if (match !== null) checkListingSize(this.url, matches.push(match));
    });
    return matches;
  }

  #create(name: string, fields: object): Promise<boolean> {
    return this.bucket.create(name, encodeJson({ version: LEDGER_VERSION, ...fields }));
  }

  async #read(name: string): Promise<Readonly<Record<string, unknown>>> {
    const fields = await this.#readIfPresent(name);
    if (fields === undefined) throw this.#corruptError(name);
    return fields;
  }

  async #readIfPresent(name: string): Promise<Readonly<Record<string, unknown>> | undefined> {
    const bytes = await this.bucket.get(name, this.epoch);
    if (bytes === undefined) return undefined;
    if (bytes.length > LEDGER_ENTRY_BYTES_MAX) throw this.#corruptError(name);
    const fields = decodeFields(bytes);
    const { version } = fields;
    if (!isCount(version)) throw this.#corruptError(name);
    if (version === LEDGER_VERSION) return fields;
    throw formatVersionError(`${this.url}/${name}`, { found: version, supported: LEDGER_VERSION });
  }

  #corruptError(name: string): EngineError {
    const path = `${this.url}/${name}`;
    return corruptDataError(`${path} is missing or damaged`, path, "a ledger entry", "none");
  }
}

function nameOf(number: number, kind: "claim" | "seal"): string {
  return `${GENERATIONS}${String(number).padStart(10, "0")}_${kind}`;
}

function parseText(value: unknown): string | undefined {
  return typeof value === "string" ? value : undefined;
}

function parseRecovery(value: unknown): Recovery | undefined {
  const { lostCluster, source, revision, lastWriteAtMs, recoveredAtMs, restoredToMs, isAfterFailover } = parsedFields(value);
  if (!isMemberId(lostCluster) || !isCount(revision) || !isWallMs(recoveredAtMs)) return undefined;
  if (source !== "backup" && source !== "replica" && source !== "none") return undefined;
  const [written, restored] = [lastWriteAtMs, restoredToMs].map((time) => (isWallMs(time) ? time : undefined));
  const recovery = { lostCluster, source, revision, lastWriteAtMs: written, recoveredAtMs, restoredToMs: restored } as const;
  return isAfterFailover === true ? { ...recovery, isAfterFailover } : recovery;
}

/**
 * A winner counts only while the generation's claim exists. This name sorts after the claims, so a recursive deletion of the
 * bucket removes those first, and a second winner never counts.
 */
function tiebreakerName(clusterId: string, tiebreaker: string): string {
  return `discovery/tiebreakers/${clusterId}/${tiebreaker}`;
}

function runName({ clusterId, incarnation, number }: MemberRun): string {
  return `discovery/runs/${clusterId}/${incarnation}_${number}`;
}

function heartbeatPrefix(clusterId: string): string {
  return `discovery/heartbeats/${clusterId}/`;
}

function heartbeatName(clusterId: string, number: number): string {
  return heartbeatPrefix(clusterId) + String(number).padStart(12, "0");
}

function addressPrefix(clusterId: string): string {
  return `discovery/addresses/${clusterId}/`;
}

/** The escaping leaves a name that is valid in every bucket and file system. */
function addressName(clusterId: string, address: string): string {
  return addressPrefix(clusterId) + address.replace(/[^a-z0-9.-]/gi, (char) => `_${char.charCodeAt(0).toString(16)}`);
}

/**
 * Returns the address without its Unix sockets, or nothing if it has no other endpoint. They are dialed without TLS, so
 * whoever can write to the bucket must not be able to choose one.
 */
export function withoutSocketPaths(address: string): readonly string[] {
  const endpoints = parseMemberEndpoints(address)!.filter((endpoint) => !("path" in endpoint));
  return endpoints.length === 0 ? [] : [formatMemberEndpoints(endpoints)];
}
