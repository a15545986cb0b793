/**
 * Folds log records, in order, into the vote, the base, the first and last index, and the terms.
 * The live log and recovery share this code, so they cannot disagree. An entry at or below the last
 * index replaces the entry at that index and all that follow (Raft 5.3), without truncating the
 * files.
 */
import { decodeJson, encodeText } from "../../host/text.ts";
import { assert } from "../../core/assert.ts";
import { isCount } from "../../core/count.ts";
import { entryFeatureLevel } from "../../core/raft/entry.ts";
import type { SnapshotMeta } from "../../core/raft/message.ts";
import type { Vote } from "../../core/raft/ready.ts";
import { TermRuns } from "./term-runs.ts";
import { RECORD_BASE, RECORD_ENTRY, LOG_RECORD_HEADER_BYTES, RECORD_VOTE, writeRecordHeader } from "./log-format.ts";

/** Matches record store names. Built-in stores start with "store", and those of other backends with "module". */
export const STORE_NAME: RegExp = /^(?:store|module)-[0-9a-f]{16}$/;

/**
 * The state from which recovery starts, held in the record store named `store`. If `store` is null,
 * it is the cluster's bootstrap state.
 */
export interface LogBase {
  readonly meta: SnapshotMeta;
  readonly store: string | null;
}

/** The only record in a segment's first group. It summarizes the log before the segment. */
export interface SegmentHead {
  readonly segment: number;
  /**
   * The number of the preceding segment, or 0 if the log starts here. Segments numbered in between
   * are obsolete, because this one replaced them.
   */
  readonly previous: number;
  readonly lastIndex: number;
  readonly lastTerm: number;
  readonly vote: { readonly term: number; readonly votedFor: string | null };
  readonly base: LogBase;
  /** The d-engine version that created the segment. Set by createSegment(). */
  readonly writtenBy?: string | undefined;
}

/** Receives each entry that fold() reads, after the state is updated. */
export interface RecordObserver {
  onEntry(record: { readonly index: number; readonly bytes: Uint8Array; readonly offset: number; readonly end: number }): void;
}

export class LogState {
  vote: Vote;
  base: LogBase;
  firstIndex: number;
  lastIndex: number;
  terms: TermRuns;
  #entryFeatureLevel = 0;

  constructor(head: Pick<SegmentHead, "base" | "lastIndex" | "lastTerm" | "vote">) {
    this.base = head.base;
    this.firstIndex = head.lastIndex + 1;
    this.lastIndex = head.lastIndex;
    this.terms = new TermRuns([{ index: head.lastIndex, term: head.lastTerm }]);
    this.vote = { term: head.vote.term, votedFor: head.vote.votedFor ?? undefined };
  }

  /** Returns the state of a log without entries. */
  static startingAt(base: LogBase, { term, votedFor }: Vote): LogState {
    const { lastIncludedIndex: lastIndex, lastIncludedTerm: lastTerm } = base.meta;
    return new LogState({ base, lastIndex, lastTerm, vote: { term, votedFor: votedFor ?? null } });
  }

  /** Whether nothing has been written since bootstrap. */
  get isFresh(): boolean {
    const { base, lastIndex, vote } = this;
    return base.store === null && lastIndex === base.meta.lastIncludedIndex && vote.votedFor === undefined && vote.term === 0;
  }

  /** Asserts that the log contains a new base's last index, with the same term. */
  checkBase({ meta: { lastIncludedIndex, lastIncludedTerm } }: LogBase): void {
    assert(
      lastIncludedIndex >= this.firstIndex - 1 && lastIncludedIndex <= this.lastIndex,
      "a base that keeps the log is within the log",
    );
    assert(
      this.terms.at(lastIncludedIndex) === lastIncludedTerm,
      "a base that keeps the log matches the log's term at its last index",
    );
    assert(lastIncludedIndex >= this.base.meta.lastIncludedIndex, "a new base is not older than the previous base");
  }

  /**
   * Applies the records of one group to the state. Returns the first index of the entries that the
   * group leaves at the end of the log, or Infinity if it has no entries. For an invalid record,
   * returns a description of the problem, after which the state must not be used.
   */
  fold(bytes: Uint8Array, start: number, observer?: RecordObserver): number | string {
    const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
    let lowestIndex = Infinity;
    for (let offset = start; offset < bytes.byteLength;) {
      if (bytes.byteLength - offset < LOG_RECORD_HEADER_BYTES) return "a truncated record";
      const payloadOffset = offset + LOG_RECORD_HEADER_BYTES;
      const end = payloadOffset + view.getUint32(offset, true);
      const kind = view.getUint32(offset + 4, true);
      if (end > bytes.byteLength) return "a truncated record";
      if (kind === RECORD_ENTRY) {
        if (end - payloadOffset < 32) return "a truncated entry";
        const index = view.getFloat64(payloadOffset + 8, true);
        const term = view.getFloat64(payloadOffset + 16, true);
        if (!(index > this.base.meta.lastIncludedIndex && index <= this.lastIndex + 1))
          return `entry ${index} after entry ${this.lastIndex}`;
        if (index < this.firstIndex) {
          this.#restartAfter(index, term);
          lowestIndex = Infinity;
        } else {
          const previousTerm = index > this.lastIndex ? this.terms.lastTerm : this.terms.at(index - 1);
          if (!(term >= previousTerm)) return `entry ${index} of term ${term} after term ${previousTerm}`;
          if (index < lowestIndex) lowestIndex = index;
          if (index <= this.lastIndex || term !== previousTerm) this.terms.append(index, term);
        }
        this.lastIndex = index;
        this.#entryFeatureLevel = entryFeatureLevel(bytes, payloadOffset);
        observer?.onEntry({ index, bytes, offset: payloadOffset, end });
      } else if (kind === RECORD_VOTE) {
        const vote = readVote(bytes.subarray(payloadOffset, end));
        if (vote === undefined) return "an invalid vote record";
        this.vote = vote;
      } else if (kind === RECORD_BASE) {
        const base = readBase(decodeJson(bytes.subarray(payloadOffset, end)));
        if (base === undefined || base.meta.lastIncludedIndex > this.lastIndex) return "an invalid base record";
        this.base = base;
      } else {
        return `a record of unknown kind ${kind}`;
      }
      offset = end;
    }
    return lowestIndex;
  }

  /** The level never decreases along the log, so this is the highest one in it. */
  get featureLevel(): number {
    return Math.max(this.#entryFeatureLevel, this.base.meta.configuration.featureLevel);
  }

  get lastTerm(): number {
    return this.terms.lastTerm;
  }

  /** Returns the head of a new segment that continues the log after `previous`. */
  nextHead(previous: number): SegmentHead {
    const { base, lastIndex, lastTerm } = this;
    const vote = { term: this.vote.term, votedFor: this.vote.votedFor ?? null };
    return { segment: previous + 1, previous, lastIndex, lastTerm, vote, base };
  }

  /**
   * Starts the log after this entry, because the term of the preceding entry is unknown.
   *
   * This happens after a power loss while old segments are being removed one by one. The first
   * remaining segment may then contain an entry that replaces one in a removed segment. Such an
   * entry is at or below the base, or the older segments would still exist.
   */
  #restartAfter(index: number, term: number): void {
    this.terms = new TermRuns([{ index, term }]);
    this.firstIndex = index + 1;
  }

  discardBefore(firstIndex: number): void {
    this.terms.discardBefore(firstIndex);
    this.firstIndex = firstIndex;
  }
}

const VOTE_BYTES = 8;

/** Returns how many bytes writeVoteRecord() writes. */
export function voteRecordBytes(vote: Vote): number {
  return LOG_RECORD_HEADER_BYTES + VOTE_BYTES + (vote.votedFor === undefined ? 0 : encodeText(vote.votedFor).byteLength);
}

/** Writes a vote record and returns the offset of the next record. */
export function writeVoteRecord(view: DataView, offset: number, vote: Vote): number {
  const votedFor = encodeText(vote.votedFor ?? "");
  const payloadOffset = writeRecordHeader(view, offset, { kind: RECORD_VOTE, bytes: VOTE_BYTES + votedFor.byteLength });
  view.setFloat64(payloadOffset, vote.term, true);
  for (let byte = 0; byte < votedFor.byteLength; byte++) view.setUint8(payloadOffset + VOTE_BYTES + byte, votedFor[byte]!);
  return payloadOffset + VOTE_BYTES + votedFor.byteLength;
}

function readVote(bytes: Uint8Array): Vote | undefined {
  if (bytes.byteLength < VOTE_BYTES) return undefined;
  const term = new DataView(bytes.buffer, bytes.byteOffset).getFloat64(0, true);
  const votedFor = new TextDecoder().decode(bytes.subarray(VOTE_BYTES));
  return isCount(term) ? { term, votedFor: votedFor === "" ? undefined : votedFor } : undefined;
}

export function readBase(value: unknown): LogBase | undefined {
  const base = value as { meta?: unknown; store?: unknown } | undefined;
  if (typeof base !== "object" || base === null || !isSnapshotMeta(base.meta)) return undefined;
  if (base.store !== null && (typeof base.store !== "string" || !STORE_NAME.test(base.store))) return undefined;
  return { meta: base.meta, store: base.store };
}

export function readSegmentHead(value: object | undefined): SegmentHead | undefined {
  const head = value as Partial<SegmentHead> | undefined;
  if (head === undefined || !isCount(head.segment) || !isCount(head.previous)) return undefined;
  if (!isCount(head.lastIndex) || !isCount(head.lastTerm)) return undefined;
  const base = readBase(head.base);
  const vote = head.vote;
  if (base === undefined || typeof vote !== "object" || vote === null || !isCount(vote.term)) return undefined;
  if (vote.votedFor !== null && typeof vote.votedFor !== "string") return undefined;
  return { ...(head as SegmentHead), base };
}

/** Validates everything but the configuration, whose integrity a checksum already guarantees. */
export function isSnapshotMeta(value: unknown): value is SnapshotMeta {
  if (typeof value !== "object" || value === null) return false;
  const meta = value as Partial<SnapshotMeta>;
  return (
    isCount(meta.lastIncludedIndex) &&
    isCount(meta.lastIncludedTerm) &&
    typeof meta.clockMs === "number" &&
    typeof meta.configuration === "object" &&
    meta.configuration !== null
  );
}
