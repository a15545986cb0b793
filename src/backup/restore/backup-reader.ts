/** Reads a bucket on an operator's behalf: with a few retries, concurrent downloads, and an abort signal. */
import { throwIfCallAborted } from "../../client/calls/client-context.ts";
import { EngineError } from "../../errors.ts";
import type { Clock } from "../../host/time/clock.ts";
import type { Random } from "../../host/random.ts";
import { checkListingSize, type Bucket, type ListedObject } from "../buckets/bucket.ts";
import { BACKUP_RETRY_MS_MIN } from "../limits.ts";
import type { ObjectCodec, ObjectContents } from "../object-codec.ts";
import { readTimelines, replaces, type Timeline, type Upload } from "../timeline.ts";

/** Concurrent downloads. Increments are small, so their latency would otherwise dominate. */
const BACKUP_DOWNLOADS_MAX = 8;
/** Attempts per request. An operator is waiting, so a persistent failure is reported quickly. */
const BACKUP_READ_ATTEMPTS_MAX = 4;

/** Progress of a download, in stored bytes. */
export interface BackupProgress {
  readonly doneBytes: number;
  readonly totalBytes: number;
}

export interface BackupReaderOptions {
  readonly bucket: Bucket;
  readonly codec: ObjectCodec;
  readonly clock: Clock;
  readonly random: Random;
  readonly signal?: AbortSignal | undefined;
  readonly onProgress?: ((progress: BackupProgress) => void) | undefined;
}

export interface DownloadedPart extends ObjectContents {
  readonly name: string;
  readonly upload: Upload;
  readonly isLast: boolean;
}

export function backupNotFoundError(id: string, message: string): EngineError<"NOT_FOUND"> {
  return new EngineError("NOT_FOUND", message, { resource: "backup", id });
}

export class BackupReader {
  readonly options: BackupReaderOptions;

  constructor(options: BackupReaderOptions) {
    this.options = options;
  }

  /** Yields to the event loop. Rejects with ABORTED. */
  async pause(): Promise<void> {
    await new Promise<void>((resolve) => this.options.clock.defer(resolve));
    throwIfCallAborted(this.options.signal);
  }

  /** Retries a request while it fails with UNAVAILABLE. */
  async request<T>(send: (bucket: Bucket) => Promise<T>): Promise<T> {
    for (let attempt = 1; ; attempt++) {
      throwIfCallAborted(this.options.signal);
      try {
        return await send(this.options.bucket);
      } catch (error) {
        throwIfCallAborted(this.options.signal);
        if (attempt === BACKUP_READ_ATTEMPTS_MAX || !EngineError.is(error, "UNAVAILABLE")) throw error;
      }
      await new Promise<void>((resolve) => this.options.clock.setTimer(attempt * BACKUP_RETRY_MS_MIN, resolve));
    }
  }

  list(prefix = ""): Promise<readonly ListedObject[]> {
    return this.request(async (bucket) => {
      const objects: ListedObject[] = [];
      await bucket.list(prefix, (object) => checkListingSize(bucket.url, objects.push(object)));
      return objects;
    });
  }

  /**
   * Yields the verified parts of complete uploads, in order. A running cluster may merge and delete increments meanwhile. The
   * merged one then takes their place, and may repeat earlier entries or include later ones.
   */
  async *download(timeline: Timeline, uploads: readonly Upload[]): AsyncGenerator<DownloadedPart, void> {
    const { onProgress } = this.options;
    let doneBytes = 0;
    for (let remaining = uploads; ;) {
      const parts = remaining.flatMap((upload) =>
        timeline.objectNames(upload).map((name, part) => ({ name, upload, isLast: part === upload.partCount - 1 })),
      );
      const totalBytes = remaining.reduce((sum, { bytes }) => sum + bytes, doneBytes);
      let completed = 0;
      try {
        for await (const { storedBytes, ...part } of this.downloadEach(parts)) {
          yield part;
          if (part.isLast) completed++;
          doneBytes += storedBytes;
          onProgress?.({ doneBytes, totalBytes });
        }
        return;
      } catch (error) {
        const merged = EngineError.is(error, "NOT_FOUND")
          ? await this.#findReplacement(timeline, remaining[completed]!)
          : undefined;
        if (merged === undefined) throw error;
        remaining = [merged, ...remaining.slice(completed).filter((upload) => !replaces(merged, upload))];
      }
    }
  }

  async #findReplacement({ prefix }: Timeline, missing: Upload): Promise<Upload | undefined> {
    const [current] = missing.kind === "base" ? [] : readTimelines(await this.list(prefix));
    return current?.uploads.find((upload) => replaces(upload, missing));
  }

  /** Yields the verified contents of objects, in order. */
  async *downloadEach<Named extends { readonly name: string }>(
    objects: readonly Named[],
  ): AsyncGenerator<Named & ObjectContents & { readonly storedBytes: number }, void> {
    const inFlight: Promise<Uint8Array | undefined>[] = [];
    let requested = 0;
    for (const named of objects) {
      while (inFlight.length < BACKUP_DOWNLOADS_MAX && requested < objects.length) {
        const { name } = objects[requested++]!;
        inFlight.push(this.request((bucket) => bucket.get(name)));
        inFlight.at(-1)!.catch(() => {}); // Reported when its turn comes.
      }
      const object = await inFlight.shift();
      if (object === undefined) throw backupNotFoundError(named.name, `backup object ${named.name} is missing`);
      yield { ...named, ...this.options.codec.decode(named.name, object), storedBytes: object.byteLength };
    }
  }
}
