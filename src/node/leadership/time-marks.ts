/**
 * Keeps the replicated wall clock, from which revisions get their timestamps, in step with real time. The leader appends a time
 * mark at the start of its term, and whenever its wall clock has moved relative to the lease clock.
 *
 * Timestamps never go backwards, so a single mark from a clock that is far ahead would freeze them.
 * Followers therefore report their clocks, and the leader uses its own only if a majority agrees. A
 * follower reports before it acknowledges the term's first entry, so after a restart of the whole
 * cluster, the mark precedes the first write.
 */
import type { MemberId } from "../../core/raft/configuration.ts";
import { isWallMs, timeMarkRecord } from "../../core/raft/lease-clock.ts";
import type { Raft } from "../../core/raft/raft.ts";
import type { PolledComponent } from "../context/node-component.ts";
import type { NodeContext } from "../context/node-context.ts";
import { wallClockFrame } from "../frames/member-frames.ts";
import { WALL_CLOCK_REPORT_INTERVAL_MS } from "../limits.ts";

/** How far timestamps may drift from the leader's wall clock. A lower value would react to scheduling delays. */
const WALL_CLOCK_DRIFT_MS_MAX = 50;
/** How far a leader's wall clock may be from the majority's and still be used. It exceeds any message delay. */
const WALL_CLOCK_SKEW_MS_MAX = 5_000;
/** Reads wait for a mark that advances the clock by more than this. An ordinary failover does not. */
const WALL_CLOCK_STEP_MS_MIN = 1_000;

/** A wall clock in a term, as its offset from this node's monotonic clock. */
interface ClockOffset {
  readonly term: number;
  readonly offsetMs: number;
}

export class TimeMarks implements PolledComponent {
  readonly #context: NodeContext;
  readonly #reports = new Map<MemberId, ClockOffset>();
  /** This node's clock when it last reported it or, as leader, last compared it with the reports. */
  #own: ClockOffset = { term: 0, offsetMs: 0 };
  #dueAt = 0;
  /** The time in this node's last mark. */
  #marked: ClockOffset = { term: 0, offsetMs: 0 };
  #isSkewed = false;
  /** Whether this node has followed a leader or appended a mark since it started. */
  #isClockRunning = false;

  constructor(context: NodeContext) {
    this.#context = context;
  }

  onWallClock(from: MemberId, frame: Uint8Array, raft: Raft, now: number): void {
    const report = wallClockFrame.decode(frame);
    if (report === undefined || raft.role !== "leader") return;
    this.#reports.set(from, { term: report.term, offsetMs: report.wallMs - now });
    this.#dueAt = 0;
  }

  /**
   * Whether local writes must wait for the followers' clocks. That is so only if this node has known no other leader since it
   * started, because the lease clock may then have stood still while the cluster was down.
   */
  get holdsWrites(): boolean {
    const { raft } = this.#context;
    if (this.#isClockRunning || raft === undefined || this.isIdle(raft)) return false;
    return raft.role === "leader" && !raft.ready && this.#marked.term !== raft.term;
  }

  isIdle(raft: Raft): boolean {
    return raft.leader === undefined;
  }

  /** Needs no deadline: heartbeats and writes cause iterations, and without writes, no timestamp is needed. */
  poll(raft: Raft, now: number): void {
    const { term, wallNow } = raft;
    const offsetMs = wallNow - now;
    if (now < this.#dueAt && this.#own.term === term && Math.abs(offsetMs - this.#own.offsetMs) <= WALL_CLOCK_DRIFT_MS_MAX)
      return;
    const { phase, send } = this.#context;
    if (phase === "open") {
      const isDone =
        raft.role === "leader"
          ? this.#mark(raft, now)
          : send(raft.leader!, "urgent", wallClockFrame.encode({ term, wallMs: Math.floor(wallNow) }));
      if (!isDone) return;
      this.#isClockRunning ||= raft.role !== "leader" || this.#marked.term === term;
    }
    this.#own = { term, offsetMs };
    this.#dueAt = now + WALL_CLOCK_REPORT_INTERVAL_MS;
  }

  /** Appends a mark if one is needed. Returns false if Raft accepts no proposal at the moment. */
  #mark(raft: Raft, now: number): boolean {
    const { term, wallNow } = raft;
    const isMarked = this.#marked.term === term;
    const replicatedMs = isMarked ? now + this.#marked.offsetMs : this.#context.state.kv.wallClockAt(raft.leaseClock());
    const agreedMs = this.#agreedTime(raft, now, replicatedMs);
    if (agreedMs === undefined) return true;
    this.#reportSkew(wallNow - agreedMs);
    const wallMs = Math.floor(this.#isSkewed ? agreedMs : wallNow);
    // The followers' reports jitter with the message delay, so a time derived from them needs a larger tolerance.
    const toleranceMs = this.#isSkewed ? WALL_CLOCK_SKEW_MS_MAX : WALL_CLOCK_DRIFT_MS_MAX;
    if (!isWallMs(wallMs) || (isMarked && Math.abs(wallMs - replicatedMs!) <= toleranceMs)) return true;
    const mark = raft.propose(timeMarkRecord(wallMs), "empty");
    if (mark === undefined) return false;
    // The cluster may have been down, and a read before the mark would return records that have expired since.
    if (wallMs > (replicatedMs ?? 0) + WALL_CLOCK_STEP_MS_MIN) raft.coverInReads(mark);
    this.#marked = { term, offsetMs: wallMs - now };
    return true;
  }

  /**
   * Returns the time closest to `replicatedMs` that no majority of the voters contradicts, which is the
   * median if all have reported. Returns undefined until a majority has.
   */
  #agreedTime(raft: Raft, now: number, replicatedMs: number | undefined): number | undefined {
    const voters = raft.configuration.incoming;
    for (const [id, { term }] of this.#reports) if (term !== raft.term) this.#reports.delete(id);
    const times = voters
      .flatMap((id) => (id === raft.id ? [raft.wallNow] : this.#reports.has(id) ? [now + this.#reports.get(id)!.offsetMs] : []))
      .toSorted((a, b) => a - b);
    const majority = (voters.length >> 1) + 1;
    if (times.length < majority) return undefined;
    const earliest = times.at(-majority)!;
    const latest = times[majority - 1]!;
    return Math.min(Math.max(replicatedMs ?? earliest, earliest), latest);
  }

  #reportSkew(skewMs: number): void {
    const isSkewed = Math.abs(skewMs) > WALL_CLOCK_SKEW_MS_MAX;
    if (isSkewed && !this.#isSkewed) {
      /**
       * @message this member's clock disagrees with the other voters
       * The clock is off by more than five seconds. Locks stay safe, but schedules and tokens depend on the time, so
       * synchronize it with NTP.
       */
      const message = "this member's clock disagrees with the other voters, so revisions are timestamped by theirs; check NTP";
      this.#context.log("warn", message, { skewMs: Math.round(skewMs) });
    }
    this.#isSkewed = isSkewed;
  }
}
