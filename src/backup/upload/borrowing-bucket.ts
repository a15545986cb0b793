/**
 * Discovery's bucket on the application's thread. While the backup thread has connections to the same database, it borrows
 * those, so that a replica still needs only two.
 */
import type { Bucket, ListedObject } from "../buckets/bucket.ts";
import { openForwardedBucket, type ForwardedBucket } from "./forwarded-bucket.ts";

export class BorrowingBucket implements Bucket {
  readonly url: string;
  readonly inspectDatabase: Bucket["inspectDatabase"] = () => (this.#borrowed ?? this.#own).inspectDatabase!();
  readonly #open: () => Bucket;
  /** It connects only when it is used. */
  #own: Bucket;
  #borrowed: Bucket | undefined;
  #ownRequests = 0;
  #isClosed = false;

  /** `open` must return a bucket in PostgreSQL. */
  constructor(open: () => Bucket) {
    this.#open = open;
    this.#own = open();
    this.url = this.#own.url;
  }

  /** Uses the other thread's bucket until that thread ends. */
  borrow(lent: ForwardedBucket): void {
    if (this.#isClosed) return;
    const borrowed = (this.#borrowed = openForwardedBucket(lent));
    // The node's thread keeps the process alive for as long as a replica starts or closes.
    lent.port.unref();
    lent.port.once("close", () => this.#borrowed === borrowed && this.stopBorrowing());
    this.#disconnectIfUnused();
  }

  stopBorrowing(): void {
    this.#borrowed?.close();
    this.#borrowed = undefined;
  }

  create(name: string, bytes: Uint8Array): Promise<boolean> {
    return this.#send((bucket) => bucket.create(name, bytes));
  }

  get(name: string, epoch?: string): Promise<Uint8Array | undefined> {
    return this.#send((bucket) => bucket.get(name, epoch));
  }

  has(name: string): Promise<boolean> {
    return this.#send((bucket) => bucket.has(name));
  }

  list(prefix: string, visit: (object: ListedObject) => void): Promise<void> {
    return this.#send((bucket) => bucket.list(prefix, visit));
  }

  delete(name: string): Promise<void> {
    return this.#send((bucket) => bucket.delete(name));
  }

  readEpoch(): Promise<string> {
    return this.#send((bucket) => bucket.readEpoch!());
  }

  unref(): void {
    this.#own.unref?.();
  }

  close(): void {
    this.#isClosed = true;
    this.stopBorrowing();
    this.#own.close();
  }

  async #send<T>(request: (bucket: Bucket) => Promise<T>): Promise<T> {
    if (this.#borrowed !== undefined) return await request(this.#borrowed);
    this.#ownRequests++;
    try {
      return await request(this.#own);
    } finally {
      this.#ownRequests--;
      this.#disconnectIfUnused();
    }
  }

  #disconnectIfUnused(): void {
    if (this.#borrowed === undefined || this.#ownRequests > 0) return;
    this.#own.close();
    this.#own = this.#open();
  }
}
