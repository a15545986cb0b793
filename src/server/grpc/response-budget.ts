/**
 * The memory budget for read responses. Small responses never wait. A response that exceeds its
 * initial allowance and cannot be streamed is read again, serialized with other large responses.
 *
 * The first page of each range draws on the same budget; a larger first page lets more responses be
 * read only once. The rest of a range is read page by page, under backpressure from the client. A
 * lone range can therefore get a large first page, while many concurrent ranges get small ones.
 * Under memory pressure, first pages are dropped and read again.
 */
import { EngineError } from "../../errors.ts";
import { ByteBudget } from "../../host/memory/byte-budget.ts";
import { FairQueue } from "../../client/auth/fair-queue.ts";

/** The first page of a range may use the free budget divided by this. */
const FIRST_PAGE_BUDGET_DIVISOR = 8;
/** Minimum allowance for the first page of a range. Responses this small cannot exhaust memory. */
const FIRST_PAGE_BYTES_MIN = 65_536;
/** Initial allowance for a response that cannot be streamed. */
const BUFFERED_RESPONSE_INITIAL_BYTES = 262_144;

export class ResponseBudget {
  readonly budget: ByteBudget;
  readonly #maxResponseBytes: number;
  readonly #largeReads = new FairQueue({ limit: "largeReads", maxRunning: 1, maxWaiting: Infinity });

  constructor(maxBytes: number, maxResponseBytes: number) {
    this.budget = new ByteBudget(maxBytes);
    this.#maxResponseBytes = maxResponseBytes;
  }

  /** Reserves up to `requestedBytes` and returns the amount, which must be released from `budget`. */
  reserveFirstPage(requestedBytes: number): number {
    const allowance = Math.max(FIRST_PAGE_BYTES_MIN, Math.floor(this.budget.freeBytes / FIRST_PAGE_BUDGET_DIVISOR));
    const bytes = Math.min(requestedBytes, allowance);
    this.budget.forceReserve(bytes);
    return bytes;
  }

  /**
   * Reads a response that cannot be streamed. `read` must reject if the response exceeds the given
   * limit, in which case it is retried with the maximum once no other large response is being read.
   */
  async readBuffered<T>(read: (maxBytes: number) => Promise<T>): Promise<T> {
    const bytes = this.reserveFirstPage(Math.min(this.#maxResponseBytes, BUFFERED_RESPONSE_INITIAL_BYTES));
    try {
      return await read(bytes);
    } catch (error) {
      if (!EngineError.is(error, "OVERLOADED") || error.details.limit !== "rangeBytes") throw error;
    } finally {
      this.budget.release(bytes);
    }
    return this.readLarge(() => read(this.#maxResponseBytes));
  }

  /** Reads a response of unknown size, once no other large response is being read. */
  readLarge<T>(read: () => Promise<T>): Promise<T> {
    return this.#largeReads.run({ source: "" }, read);
  }
}
