/** Looks for objects of a chain that a lifecycle rule or a person has removed. */
import type { Bucket } from "../buckets/bucket.ts";
import type { Chain, Timeline, Upload } from "../timeline.ts";

/** Number of objects that checkSome() checks in addition to the oldest. It limits the cost of a long chain. */
const BACKUP_CHECKS_PER_INTERVAL = 10;

/** One part of an upload. */
export interface ChainObject {
  readonly upload: Upload;
  readonly part: number;
}

/**
 * Checks one chain, whose increments may be added to or merged meanwhile. Each check resolves with a damaged object, if any, or
 * rejects with the bucket's error.
 */
export class ChainChecker {
  readonly #bucket: Bucket;
  readonly #timeline: Timeline;
  readonly #chain: Chain;
  #next = { at: 0, part: 0 };

  constructor(bucket: Bucket, timeline: Timeline, chain: Chain) {
    this.#bucket = bucket;
    this.#timeline = timeline;
    this.#chain = chain;
  }

  /** Checks one object, in rotation. */
  async checkNext(): Promise<ChainObject | undefined> {
    if (this.#next.part >= (this.#chain[this.#next.at]?.partCount ?? 0)) this.#next = { at: 0, part: 0 };
    const { at, part } = this.#next;
    const upload = this.#chain[at]!;
    const damaged = await this.#check({ upload, part });
    this.#next = part + 1 < upload.partCount ? { at, part: part + 1 } : { at: (at + 1) % this.#chain.length, part: 0 };
    return damaged;
  }

  /** Checks a short chain completely. Of a long one, it checks the oldest object, which expires first, and a few in rotation. */
  async checkSome(): Promise<ChainObject | undefined> {
    const objects = this.#chain.reduce((sum, { partCount }) => sum + partCount, 0);
    let damaged = objects > BACKUP_CHECKS_PER_INTERVAL ? await this.#check({ upload: this.#chain[0], part: 0 }) : undefined;
    for (let left = Math.min(objects, BACKUP_CHECKS_PER_INTERVAL); left > 0 && damaged === undefined; left--)
      damaged = await this.checkNext();
    return damaged;
  }

  /** Compares the names and sizes of all objects with a listing of the timeline. */
  async checkAll(): Promise<ChainObject | undefined> {
    // The listing may miss an upload that is stored after it starts.
    const uploads = this.#chain.map((upload) => ({ upload, names: this.#timeline.objectNames(upload) }));
    const sizes = new Map<string, number | undefined>(uploads.flatMap(({ names }) => names.map((name) => [name, undefined])));
    await this.#bucket.list(this.#timeline.prefix, ({ name, bytes }) => sizes.has(name) && sizes.set(name, bytes));
    for (const { upload, names } of uploads) {
      const part = names.findIndex((name) => sizes.get(name) === undefined);
      if (part >= 0) return { upload, part };
      if (names.reduce((sum, name) => sum + sizes.get(name)!, 0) !== upload.bytes) return { upload, part: 0 };
    }
    return undefined;
  }

  async #check(object: ChainObject): Promise<ChainObject | undefined> {
    const { upload, part } = object;
    return (await this.#bucket.has(this.#timeline.objectName(upload, part, part === upload.partCount - 1))) ? undefined : object;
  }
}
