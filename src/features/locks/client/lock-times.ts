/** How long one client's callers wait for locks and hold them. Names are not recorded, because there may be any number. */
import { LatencyHistogram } from "../../../core/latency-histogram.ts";
import type { LockKind } from "../../../client/inspection.ts";

type Times = Readonly<Record<"wait" | "hold", LatencyHistogram>>;

export class LockTimes {
  readonly byKind: Map<LockKind, Times> = new Map();

  of(kind: LockKind): Times {
    let times = this.byKind.get(kind);
    if (times === undefined) this.byKind.set(kind, (times = { wait: new LatencyHistogram(), hold: new LatencyHistogram() }));
    return times;
  }
}
