/** Determines how much memory this process may use. */
import { totalmem } from "node:os";
import { getHeapStatistics } from "node:v8";
import { cgroupMemoryLimit } from "./node-cgroup.ts";

/** Typical size of V8's young generation, which is added to --max-old-space-size to estimate the heap limit. */
const YOUNG_GENERATION_BYTES = 48 << 20;
/**
 * Maximum size of the young generation of a node's thread. A larger one would accumulate about 10 MB of dead
 * buffers between collections, which makes V8 mark the whole heap. At half this size, transaction entries
 * would be promoted to the old generation.
 */
const NODE_YOUNG_MB_MAX = 12;
/**
 * Baseline footprint of Node.js, the code and the threads, without any data. It is subtracted from
 * the process's memory limit.
 */
const BASELINE_MEMORY_BYTES = 96 << 20;
/** In a smaller container, the baseline and the garbage from a burst of writes leave only half for the data. */
const SMALL_CONTAINER_BYTES = 320 << 20;

/** Returns the bytes available for calls, clients and watches, which use the heap. */
export function usableMemory(): number {
  return withoutBaseline(heapLimit());
}

/** Returns the bytes available for the data, which is stored outside the heap. */
export function usableDataMemory(): number {
  return dataMemoryWithin(processLimit());
}

/** Like usableDataMemory(), but ignores --max-old-space-size, which only hints at a limit and does not restrict the data. */
export function physicalDataMemory(): number {
  return dataMemoryWithin(physicalLimit());
}

function dataMemoryWithin(limit: number): number {
  const constrained = cgroupMemoryLimit();
  return constrained < SMALL_CONTAINER_BYTES ? constrained / 2 : withoutBaseline(limit);
}

/** Subtracts the baseline footprint, but leaves at least half. For example, 204 MiB of 300 MiB. */
function withoutBaseline(limit: number): number {
  return Math.max(limit / 2, limit - BASELINE_MEMORY_BYTES);
}

/** Returns the minimum of physical memory, the cgroup limit (v1 or v2) and an explicit heap size, in bytes. */
function processLimit(): number {
  return Math.min(physicalLimit(), configuredHeapSize());
}

function physicalLimit(): number {
  return Math.min(totalmem(), cgroupMemoryLimit());
}

/** By default, V8 limits its heap to about half of a container's memory. */
function heapLimit(): number {
  return Math.min(processLimit(), getHeapStatistics().heap_size_limit);
}

/**
 * Returns heap limits for a node's or a backup's thread. The young generation gets 1/96 of the heap
 * limit (3 MB of 300 MB, for example), capped at NODE_YOUNG_MB_MAX.
 */
export function threadHeapLimits(): { readonly maxYoungGenerationSizeMb: number } {
  const mb = heapLimit() / 2 ** 20;
  return { maxYoungGenerationSizeMb: Math.min(NODE_YOUNG_MB_MAX, Math.max(2, Math.floor(mb / 96))) };
}

/**
 * Returns the size that --max-old-space-size implies, or Infinity. On hosts that limit memory without a
 * cgroup, that flag is the only sign of the limit.
 */
function configuredHeapSize(): number {
  // oxlint-disable-next-line node/no-process-env -- V8 flags are not exposed anywhere else
  const flags = [process.env["NODE_OPTIONS"] ?? "", ...process.execArgv].join(" ");
  const sizes = [...flags.matchAll(/--max[-_]old[-_]space[-_]size[= ](\d+)/g)].map((match) => Number(match[1]) * 2 ** 20);
  const configuredBytes = sizes.at(-1) ?? 0;
  return configuredBytes > 0 ? configuredBytes + YOUNG_GENERATION_BYTES : Number.POSITIVE_INFINITY;
}
