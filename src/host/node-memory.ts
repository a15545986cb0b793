/** Determines how much memory this process may use. */
import { totalmem } from "node:os";
import { getHeapStatistics } from "node:v8";
import { YOUNG_GENERATION_BYTES, NODE_YOUNG_MB_MAX, BASELINE_MEMORY_BYTES } from "./limits.ts";

/**
 * Returns the bytes available for data and clients: the process's memory limit minus the baseline
 * footprint, but at least half the limit. For example, 204 MiB of 300 MiB.
 */
export function usableMemory(): number {
  const limit = memoryLimit();
  return Math.max(limit / 2, limit - BASELINE_MEMORY_BYTES);
}

/** Returns the minimum of physical memory, the cgroup limit (v1 or v2) and the heap limit, in bytes. */
function memoryLimit(): number {
  // Without a limit, the value is 0 or larger than any real memory size.
  const constrained = process.constrainedMemory();
  const limits = [totalmem(), heapLimit(), constrained > 0 ? constrained : Number.POSITIVE_INFINITY];
  return Math.min(...limits);
}

/**
 * Returns heap limits for a node's thread. The young generation gets 1/96 of the process's memory
 * limit (3 MB of 300 MB, for example), capped at NODE_YOUNG_MB_MAX.
 */
export function threadHeapLimits(): { readonly maxYoungGenerationSizeMb: number } {
  const mb = memoryLimit() / 2 ** 20;
  return { maxYoungGenerationSizeMb: Math.min(NODE_YOUNG_MB_MAX, Math.max(2, Math.floor(mb / 96))) };
}

/**
 * Returns the heap limit. V8's figure includes the young generation, for which later versions
 * double a small configured heap size, so the configured size is used instead.
 */
function heapLimit(): number {
  // oxlint-disable-next-line node/no-process-env -- V8 flags are not exposed anywhere else
  const flags = [process.env["NODE_OPTIONS"] ?? "", ...process.execArgv].join(" ");
  const sizes = [...flags.matchAll(/--max[-_]old[-_]space[-_]size[= ](\d+)/g)].map((match) => Number(match[1]) * 2 ** 20);
  const configuredBytes = sizes.at(-1) ?? 0;
  const { heap_size_limit: limit } = getHeapStatistics();
  return configuredBytes > 0 ? Math.min(limit, configuredBytes + YOUNG_GENERATION_BYTES) : limit;
}
