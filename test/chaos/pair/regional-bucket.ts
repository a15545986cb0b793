/**
 * A bucket with two regions. They are consistent until split(). From then on each checks conditions against its own
 * objects only, until converge() lets the last writer of each object win.
 */
import { startMemoryS3 } from "../../support/memory-s3.ts";
import { BUCKET_DELAY_MS } from "./limits.ts";
import type { Ledger } from "./oracle.ts";

type Body = readonly Buffer[];

/** `body` is undefined for a deletion. */
interface Write {
  readonly region: number;
  readonly name: string;
  readonly body: Body | undefined;
  readonly at: number;
}

/** One replica's way to the bucket. */
export interface BucketEndpoint {
  readonly url: string;
  /** Delays a request until the result resolves. */
  hold: ((isClaim: boolean) => Promise<void> | undefined) | undefined;
  setFault(fault: "slow" | "unreachable" | undefined): void;
  close(): void;
}

/** Where a round keeps its ledger and its backup. */
export interface RoundStore {
  openEndpoint(region: number): Promise<BucketEndpoint>;
  readLedger(): Promise<Ledger>;
  close?(): Promise<void>;
}

const TIEBREAKER = /^discovery\/tiebreakers\//;
const GENERATION_CLAIM = /^discovery\/generations\/\d+_claim$/;
const GENERATION_SEAL = /^discovery\/generations\/\d+_seal$/;

/** The objects as a server sees them. It reports changes instead of applying them. */
class Region extends Map<string, Body> {
  readonly #onWrite: (name: string, body: Body | undefined) => void;

  constructor(onWrite: (name: string, body: Body | undefined) => void) {
    super();
    this.#onWrite = onWrite;
  }

  override set(name: string, body: Body): this {
    this.#onWrite(name, body);
    return this;
  }

  override delete(name: string): boolean {
    const existed = this.has(name);
    if (existed) this.#onWrite(name, undefined);
    return existed;
  }

  apply({ name, body }: Write): void {
    if (body === undefined) super.delete(name);
    else super.set(name, body);
  }
}

export class RegionalBucket implements RoundStore {
  readonly #regions = [0, 1].map(
    (region) => new Region((name, body) => this.#write({ region, name, body, at: performance.now() })),
  );
  readonly #sentAt = new WeakMap<Body, number>();
  /** The writes since split(). */
  #unreplicated: Write[] | undefined;

  async openEndpoint(region: number): Promise<BucketEndpoint> {
    const s3 = await startMemoryS3(this.#regions[region]);
    const endpoint: BucketEndpoint = {
      url: s3.url,
      hold: undefined,
      setFault: (fault) => (s3.fault = fault),
      close: () => s3.close(),
    };
    s3.delayMs = BUCKET_DELAY_MS;
    s3.onRequest = (method, name, body) => {
      this.#sentAt.set(body, performance.now());
      return endpoint.hold?.(method === "PUT" && TIEBREAKER.test(name));
    };
    return endpoint;
  }

  async readLedger(): Promise<Ledger> {
    const find = (pattern: RegExp) => [...this.#regions[0]!].filter(([name]) => pattern.test(name));
    return {
      tiebreakers: find(TIEBREAKER).map(([name, body]) => {
        const { winner } = JSON.parse(String(Buffer.concat(body))) as { readonly winner: string };
        return { name, winner, sentAt: this.#sentAt.get(body)! };
      }),
      sealedAt: Math.max(0, ...find(GENERATION_SEAL).map(([, body]) => this.#sentAt.get(body)!)),
    };
  }

  /** The first claim of a tiebreaker or a generation that converge() will overwrite. */
  get losingClaim(): Pick<Write, "region" | "at"> | undefined {
    const claims = this.#unreplicated?.filter(({ name }) => TIEBREAKER.test(name) || GENERATION_CLAIM.test(name)) ?? [];
    return claims.find(({ name, region }) => claims.findLast((later) => later.name === name)!.region !== region);
  }

  split(): void {
    this.#unreplicated = [];
  }

  converge(): void {
    const writes = this.#unreplicated ?? [];
    this.#unreplicated = undefined;
    for (const write of writes) this.#write(write);
  }

  #write(write: Write): void {
    this.#unreplicated?.push(write);
    for (const region of this.#unreplicated === undefined ? this.#regions : [this.#regions[write.region]!]) region.apply(write);
  }
}
