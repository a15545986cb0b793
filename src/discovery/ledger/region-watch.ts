/**
 * Warns if replicas in several regions share a bucket that may check conditional writes only within a region, which no
 * probe can see. Each replica marks its region in the bucket, so this also finds the replicas of a second cluster. The marks
 * expire by the wall clock, which is good enough for a warning.
 *
 * It does not fail, because the bucket's type may be safe. We do not send X-Tigris-Consistent, which Tigris no longer documents.
 */
import { isTigris, processVariables, type Variables } from "../../backup/buckets/bucket-environment.ts";
import type { Bucket } from "../../backup/buckets/bucket.ts";
import type { ClientSettings } from "../../client/settings.ts";
import { nextBackoff } from "../../host/time/backoff.ts";
import type { Clock } from "../../host/time/clock.ts";
import { Wakeup } from "../../host/async/wakeup.ts";
import { describeUnsafeRegions } from "../../protocol/status-warnings.ts";
import type { NodeAccess } from "../../member/node-access.ts";
import { DISCOVERY_CHECK_MS, DISCOVERY_REGION_PERIOD_MS } from "../limits.ts";
import { logOrWarn } from "../../client/urgent-log.ts";

/** Far more regions than any platform has. */
const DISCOVERY_REGION_MARKS_MAX = 200;

export interface RegionWatchOptions {
  readonly bucket: Bucket;
  /** The bucket's URL as it was configured, with its parameters. */
  readonly url: string;
  readonly clock: Clock;
  readonly log: ClientSettings["log"];
}

interface RegionMark {
  readonly period: number;
  readonly region: string;
}

const REGION = /^[\w-]{1,64}$/;
const MARKS = "discovery/regions/";

/** Returns undefined, and sends no request, unless the provider has such buckets and the platform names this replica's region. */
export function watchRegions(options: RegionWatchOptions, env: Variables = processVariables()): RegionWatch | undefined {
  const { endpoint } = options.bucket;
  if (endpoint === undefined || !isTigris(endpoint)) return undefined;
  const region = env["FLY_REGION"] || env["RAILWAY_REPLICA_REGION"] || "";
  if (!REGION.test(region) || new URL(options.url).searchParams.get("consistent") === "true") return undefined;
  return new RegionWatch(options, region, (env["FLY_REGION"] && env["PRIMARY_REGION"]) || region);
}

export class RegionWatch {
  readonly #options: RegionWatchOptions;
  readonly #region: string;
  /** Fly.io's primary region probably has a replica. It counts like a mark made at this start, so the first start can warn. */
  readonly #presumed: RegionMark;
  readonly #wakeup: Wakeup;
  /** Empty if there is only one. */
  #regions: readonly string[] = [];
  #node: NodeAccess | undefined;
  #isClosed = false;

  constructor(options: RegionWatchOptions, region: string, primaryRegion: string) {
    this.#options = options;
    this.#region = region;
    this.#presumed = { period: this.#period, region: primaryRegion };
    this.#wakeup = new Wakeup(options.clock);
    this.#update([]);
    void this.#run();
  }

  /** Keeps the warning in this node's status from now on. */
  reportTo(node: NodeAccess): void {
    this.#node = node;
    node.context.calls.send({ kind: "ledgerReport", report: { kind: "regions", regions: this.#regions } });
  }

  close(): void {
    this.#isClosed = true;
    this.#wakeup.notify();
  }

  get #period(): number {
    return Math.floor(this.#options.clock.wallNow() / DISCOVERY_REGION_PERIOD_MS);
  }

  async #run(): Promise<void> {
    // The mark of a replica that starts at the same time takes a moment to arrive from its region.
    for (let delayMs = 0; !this.#isClosed; await this.#wakeup.wait(delayMs)) {
      await this.#check().catch(() => {}); // The replica's other requests report an outage.
      delayMs = nextBackoff(delayMs, DISCOVERY_CHECK_MS, DISCOVERY_REGION_PERIOD_MS / 2);
    }
  }

  async #check(): Promise<void> {
    const { bucket } = this.#options;
    await bucket.create(nameOf({ period: this.#period, region: this.#region }), Uint8Array.of(0x0a));
    const marks: RegionMark[] = [];
    await bucket.list(MARKS, ({ name }) => {
      const [, period, region = ""] = /^(\d{1,10})_(.*)$/.exec(name.slice(MARKS.length)) ?? [];
      if (REGION.test(region) && marks.length < DISCOVERY_REGION_MARKS_MAX) marks.push({ period: Number(period), region });
    });
    if (this.#isClosed) return;
    this.#update(marks);
    for (const mark of marks) if (!this.#isCurrent(mark)) await bucket.delete(nameOf(mark));
  }

  #isCurrent({ period }: RegionMark): boolean {
    return Math.abs(period - this.#period) <= 1;
  }

  #update(marks: readonly RegionMark[]): void {
    const current = [this.#presumed, ...marks].filter((mark) => this.#isCurrent(mark));
    const found = new Set([this.#region, ...current.map(({ region }) => region)]);
    const regions = found.size > 1 ? [...found].sort() : [];
    if (regions.join() === this.#regions.join()) return;
    this.#regions = regions;
    if (this.#node !== undefined) this.reportTo(this.#node);
    if (regions.length === 0) return;
    const { log, bucket } = this.#options;
    const { message } = describeUnsafeRegions(regions);
    logOrWarn(log, { level: "warn", message, fields: { bucket: bucket.url } }, message);
  }
}

function nameOf({ period, region }: RegionMark): string {
  return `${MARKS}${period}_${region}`;
}
