/** What the main program passes to each benchmark. */
import type { Goal, Series } from "./report.ts";

export interface BenchContext {
  readonly directoryPrefix: string;
  readonly quick: boolean;
  readonly print: (text: string) => void;
  /** Collects the results. */
  readonly goals: Goal[];
  /** Collects the measurements that docs/performance.md shows. */
  readonly series: Series;
}
