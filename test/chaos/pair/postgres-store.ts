/** A real PostgreSQL server in place of the bucket. Each replica reaches it through a proxy of its own. */
import { PostgresProxy } from "../../support/postgres-proxy.ts";
import { PostgresServer } from "../../support/postgres.ts";
import type { Ledger } from "./oracle.ts";
import type { BucketEndpoint, RoundStore } from "./regional-bucket.ts";

const CLAIM = /INSERT [^]*(discovery\/tiebreakers\/\w+\/[0-9a-f]{16}-\d+-\d+)[^]*"winner":"(\w+)"/;
const SEAL = /INSERT [^]*discovery\/generations\/\d+_seal/;

export class PostgresStore implements RoundStore {
  primary: PostgresServer;
  /** Also the deposed ones, which may still accept writes. */
  readonly #servers = new Set<PostgresServer>();
  readonly #proxies = new Map<BucketEndpoint, PostgresProxy>();
  /** By name and winner, when a claim was first sent. */
  readonly #sentAt = new Map<string, number>();
  #sealedAt = 0;

  constructor(primary: PostgresServer) {
    this.primary = primary;
    this.#servers.add(primary);
  }

  async openEndpoint(): Promise<BucketEndpoint> {
    const proxy = await PostgresProxy.start(this.primary);
    const endpoint: BucketEndpoint = {
      url: proxy.url,
      hold: undefined,
      setFault: (fault) => proxy.setFault(fault),
      close: () => proxy.close(),
    };
    proxy.onRequest = (text) => {
      const claim = CLAIM.exec(text)?.slice(1).join(" ");
      if (claim !== undefined && !this.#sentAt.has(claim)) this.#sentAt.set(claim, performance.now());
      if (SEAL.test(text)) this.#sealedAt = performance.now();
      return endpoint.hold?.(claim !== undefined);
    };
    this.#proxies.set(endpoint, proxy);
    return endpoint;
  }

  async readLedger(): Promise<Ledger> {
    const text = `SELECT name, convert_from(body, 'UTF8')::json ->> 'winner' AS winner FROM d_engine.d_engine_objects
      WHERE name LIKE 'discovery/tiebreakers/%' ORDER BY stored_at`;
    const rows = await this.primary.query<{ name: string; winner: string }>(text);
    const tiebreakers = rows.map(({ name, winner }) => ({ name, winner, sentAt: this.#sentAt.get(`${name} ${winner}`)! }));
    return { tiebreakers, sealedAt: this.#sealedAt };
  }

  /** Returns a standby that gets none of the later writes. */
  async startStaleStandby(): Promise<PostgresServer> {
    const standby = await this.primary.startStandby();
    this.#servers.add(standby);
    await standby.stopReplication();
    return standby;
  }

  route(endpoint: BucketEndpoint, server: PostgresServer): void {
    this.#proxies.get(endpoint)!.switchTo(server);
  }

  async close(): Promise<void> {
    await Promise.all([...this.#servers].map((server) => server.close()));
  }
}
