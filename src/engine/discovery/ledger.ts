/**
 * The record of a deployment's clusters in a bucket (docs/decisions/090-record-generations-in-a-ledger.md, and
 * docs/formats.md). Claims and seals are created once and never change. Addresses are only hints.
 */
import { formatVersionError } from "../../storage/storage-errors.ts";
import type { Bucket } from "../../backup/buckets/bucket.ts";
import { isCount } from "../../core/count.ts";
import { MEMBERS_MAX } from "../../core/limits.ts";
import { isMemberId } from "../../core/raft/configuration-codec.ts";
import { EngineError } from "../../errors.ts";
import { areDialable } from "../../host/address.ts";
import { randomId, type Random } from "../../host/random.ts";
import { encodeJson } from "../../host/text.ts";
import { decodeFields } from "../../node/frames/join-frames.ts";
import { DISCOVERY_PROBE_WRITES } from "../limits.ts";

export interface GenerationClaim {
  readonly clusterId: string;
  /** The claimant's peer address. */
  readonly address: string;
  /** The revision at which the cluster started. For a cluster that discovery did not create, it is an estimate. */
  readonly revision: number;
}

interface GenerationSeal {
  /** The log index of the cluster's seal. */
  readonly index: number;
  /** The wall-clock time at which the backup was complete. */
  readonly timeMs: number;
}

export interface Generation extends GenerationClaim {
  /** Counts from 1. */
  readonly number: number;
  /** The log index of the cluster's seal, once its backup includes that. */
  readonly sealedIndex: number | undefined;
}

const GENERATIONS = "discovery/generations/";
const FORMAT_VERSION = 2;

/** Every method rejects as the bucket does, or with CORRUPT or INCOMPATIBLE for an object that it cannot read. */
export class Ledger {
  readonly #bucket: Bucket;

  constructor(bucket: Bucket) {
    this.#bucket = bucket;
  }

  get url(): string {
    return this.#bucket.url;
  }

  /** Returns undefined if no generation was ever claimed. */
  async readNewest(): Promise<Generation | undefined> {
    const newest = { claim: 0, seal: 0 };
    await this.#bucket.list(GENERATIONS, ({ name }) => {
      const [, number, kind] = /^(\d{10})_(claim|seal)$/.exec(name.slice(GENERATIONS.length)) ?? [];
      if (kind === "claim" || kind === "seal") newest[kind] = Math.max(newest[kind], Number(number));
    });
    const number = Math.max(newest.claim, newest.seal);
    if (number === 0) return undefined;
    const claim = await this.readClaim(number);
    if (newest.seal < number) return { ...claim, number, sealedIndex: undefined };
    return { ...claim, number, sealedIndex: (await this.readSeal(number)).index };
  }

  async readSeal(number: number): Promise<GenerationSeal> {
    const { index, timeMs } = await this.#read(nameOf(number, "seal"));
    if (!isCount(index) || !isCount(timeMs)) throw this.#corruptError(nameOf(number, "seal"));
    return { index, timeMs };
  }

  async readClaim(number: number): Promise<GenerationClaim> {
    const { clusterId, address, revision } = await this.#read(nameOf(number, "claim"));
    if (!isMemberId(clusterId) || !areDialable(address) || !isCount(revision)) throw this.#corruptError(nameOf(number, "claim"));
    return { clusterId, address, revision };
  }

  /** Returns the generation of a cluster, searching backward from `newest`, or undefined if it has none. */
  async find(clusterId: string, newest: number): Promise<number | undefined> {
    for (let number = newest; number > 0; number--) if ((await this.readClaim(number)).clusterId === clusterId) return number;
    return undefined;
  }

  has(number: number, kind: "claim" | "seal"): Promise<boolean> {
    return this.#bucket.has(nameOf(number, kind));
  }

  /** Only reading the claim back shows who won, because an earlier attempt may have succeeded without a response. */
  async claim(number: number, claim: GenerationClaim): Promise<void> {
    await this.#bucket.create(nameOf(number, "claim"), encodeJson({ version: FORMAT_VERSION, ...claim }));
  }

  async seal(number: number, seal: GenerationSeal): Promise<void> {
    await this.#bucket.create(nameOf(number, "seal"), encodeJson({ version: FORMAT_VERSION, ...seal }));
  }

  /** Returns whether at most one of several concurrent conditional writes succeeds. */
  async honorsConditions(random: Random): Promise<boolean> {
    const name = `discovery/probes/${randomId(random)}`;
    const create = (): Promise<boolean> => this.#bucket.create(name, Uint8Array.of(0x0a));
    const outcomes = await Promise.allSettled(Array.from({ length: DISCOVERY_PROBE_WRITES }, create));
    // S3 may also reject the loser of a race with a conflict, and expects a retry.
    const results = await Promise.all(
      outcomes.map(async (outcome) => (outcome.status === "fulfilled" ? outcome.value : create())),
    );
    this.#bucket.delete(name).catch(() => {}); // A leftover is harmless.
    return results.filter(Boolean).length <= 1;
  }

  async readAddresses(clusterId: string): Promise<readonly string[]> {
    const prefix = addressPrefix(clusterId);
    const addresses: string[] = [];
    await this.#bucket.list(prefix, ({ name }) => {
      const address = name
        .slice(prefix.length)
        .replace(/_([0-9a-f]{2})/g, (_, hex: string) => String.fromCharCode(Number.parseInt(hex, 16)));
      if (areDialable(address) && addresses.length < 2 * MEMBERS_MAX) addresses.push(address);
    });
    return addresses.sort();
  }

  async addAddress(clusterId: string, address: string): Promise<void> {
    await this.#bucket.create(addressName(clusterId, address), Uint8Array.of(0x0a));
  }

  removeAddress(clusterId: string, address: string): Promise<void> {
    return this.#bucket.delete(addressName(clusterId, address));
  }

  async #read(name: string): Promise<Readonly<Record<string, unknown>>> {
    const bytes = await this.#bucket.get(name);
    const fields = bytes === undefined ? {} : decodeFields(bytes);
    const { version } = fields;
    if (!isCount(version)) throw this.#corruptError(name);
    if (version === FORMAT_VERSION) return fields;
    throw formatVersionError(`${this.url}/${name}`, { found: version, supported: FORMAT_VERSION });
  }

  #corruptError(name: string): EngineError {
    const path = `${this.url}/${name}`;
    return new EngineError("CORRUPT", `${path} is missing or damaged`, {
      path,
      offset: 0,
      expected: "a ledger entry",
      found: "none",
    });
  }
}

function nameOf(number: number, kind: "claim" | "seal"): string {
  return `${GENERATIONS}${String(number).padStart(10, "0")}_${kind}`;
}

function addressPrefix(clusterId: string): string {
  return `discovery/addresses/${clusterId}/`;
}

/** The escaping leaves a name that is valid in every bucket and file system. */
function addressName(clusterId: string, address: string): string {
  return addressPrefix(clusterId) + address.replace(/[^a-z0-9.-]/gi, (char) => `_${char.charCodeAt(0).toString(16)}`);
}
