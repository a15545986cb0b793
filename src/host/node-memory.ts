/** The memory that this process may use. */
import { totalmem } from "node:os";
import { getHeapStatistics } from "node:v8";

/** The usual size of the young generation. */
const YOUNG_BYTES = 48 << 20;
/**
 * A write leaves more garbage in buffers than in the heap. V8 marks the whole heap when about 10 MB
 * of buffers have piled up. A young generation of this size is collected before that. With half of
 * it, the entries of transactions would outlive it.
 */
const NODE_YOUNG_MB_MAX = 12;
/** The memory that Node.js, the code and the threads take before there are any data. */
const PROGRAM_BYTES = 96 << 20;

/**
 * Returns the memory that is left for data and clients, in bytes: what the process may use, less
 * the program itself, but at least half of it. For example, that is 204 MiB of 300 MiB.
 */
export function usableMemory(): number {
  const limit = memoryLimit();
  return Math.max(limit / 2, limit - PROGRAM_BYTES);
}

/**
 * Returns the lowest of three limits, in bytes: the memory of the machine, the limit of the
 * control group (version 1 or 2), and the limit of the heap.
 */
function memoryLimit(): number {
  // The value is 0 or higher than any memory if there is no limit.
  const constrained = process.constrainedMemory();
  const limits = [totalmem(), heapLimit(), constrained > 0 ? constrained : Number.POSITIVE_INFINITY];
  return Math.min(...limits);
}

/**
 * Returns limits for the heap of a node's thread. Its young generation has a 96th of the memory that
 * the process may use, for example 3 MB of 300 MB, and at most NODE_YOUNG_MB_MAX.
 */
export function threadHeapLimits(): { readonly maxYoungGenerationSizeMb: number } {
  const mb = memoryLimit() / 2 ** 20;
  return { maxYoungGenerationSizeMb: Math.min(NODE_YOUNG_MB_MAX, Math.max(2, Math.floor(mb / 96))) };
}

/**
 * Returns the limit of the heap. The number that V8 gives includes the young generation. If
 * somebody has asked for a small heap, later versions of V8 add the same size again for it. So the
 * size that was asked for is used here.
 */
function heapLimit(): number {
  // oxlint-disable-next-line node/no-process-env -- what V8 was told is said nowhere else
  const given = [process.env["NODE_OPTIONS"] ?? "", ...process.execArgv].join(" ");
  const sizes = [...given.matchAll(/--max[-_]old[-_]space[-_]size[= ](\d+)/g)].map((match) => Number(match[1]) * 2 ** 20);
  const asked = sizes.at(-1) ?? 0;
  const { heap_size_limit: limit } = getHeapStatistics();
  return asked > 0 ? Math.min(limit, asked + YOUNG_BYTES) : limit;
}
