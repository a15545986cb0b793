/**
 * Tracks what a member's log holds and how much of it is durable. This is observed from outside,
 * from storage writes and their acknowledgments, so neither Raft's nor the disk's own bookkeeping
 * has to be trusted.
 */
import type { Configuration } from "../../../src/core/raft/configuration.ts";
import { decodeConfiguration } from "../../../src/core/raft/configuration-codec.ts";
import { entryPayload, type Entry } from "../../../src/core/raft/entry.ts";
import type { SnapshotMeta } from "../../../src/core/raft/message.ts";
import type { RecoveredLog, Vote } from "../../../src/core/raft/ready.ts";
import type { LogWrite } from "../../../src/storage/storage.ts";

/** Entry terms by index, after a base that stands for all earlier entries. */
export class TermList {
  baseIndex = 0;
  baseTerm = 0;
  #terms: number[] = [];

  get lastIndex(): number {
    return this.baseIndex + this.#terms.length;
  }

  /** Returns undefined for an index past the end or before the base. */
  termAt(index: number): number | undefined {
    return index === this.baseIndex ? this.baseTerm : this.#terms[index - this.baseIndex - 1];
  }

  /**
   * Returns whether the list has an entry with this index and term. Everything before the base
   * counts as present.
   */
  has(index: number, term: number): boolean {
    return index < this.baseIndex || this.termAt(index) === term;
  }

  append(index: number, term: number): void {
    this.truncate(index);
    this.#terms.push(term);
  }

  /** Removes the entry at `from` and all that follow. */
  truncate(from: number): void {
    const length = from - this.baseIndex - 1;
    if (length < 0) throw new RangeError(`index ${from} precedes the base ${this.baseIndex}`);
    if (length < this.#terms.length) this.#terms.length = length;
  }

  reset(baseIndex: number, baseTerm: number): void {
    this.baseIndex = baseIndex;
    this.baseTerm = baseTerm;
    this.#terms = [];
  }

  restore(log: RecoveredLog): void {
    const [first] = log.terms;
    this.reset(log.firstIndex - 1, first?.term ?? log.base.lastIncludedTerm);
    let run = 0;
    for (let index = log.firstIndex; index <= log.lastIndex; index++) {
      while (run + 1 < log.terms.length && (log.terms[run + 1]?.index as number) <= index) run++;
      this.#terms.push(log.terms[run]?.term as number);
    }
  }
}

/** A member's disk, across restarts, until it is wiped. */
export class MemberLog {
  /** The entries that were submitted to storage. */
  readonly written: TermList = new TermList();
  /** The entries that storage has acknowledged. */
  readonly durable: TermList = new TermList();
  durableVote: Vote = { term: 0, votedFor: undefined };
  /** The configurations that were written, in index order, starting with that of the base. */
  configurations: { readonly index: number; readonly configuration: Configuration }[] = [];
  isBootstrapped = false;

  bootstrap(meta: SnapshotMeta): void {
    this.isBootstrapped = true;
    this.resettingTo = undefined;
    this.written.reset(meta.lastIncludedIndex, meta.lastIncludedTerm);
    this.durable.reset(meta.lastIncludedIndex, meta.lastIncludedTerm);
    this.configurations = [{ index: meta.lastIncludedIndex, configuration: meta.configuration }];
  }

  write(write: LogWrite): void {
    const [first] = write.entries;
    if (first === undefined) return;
    // From now on, the old entries may disappear from the disk at any moment.
    if (first.index <= this.durable.lastIndex) this.durable.truncate(first.index);
    this.configurations = this.configurations.filter((item) => item.index < first.index);
    for (const entry of write.entries) {
      this.written.append(entry.index, entry.term);
      const configuration = configurationInLog(entry);
      if (configuration !== undefined) this.configurations.push({ index: entry.index, configuration });
    }
  }

  /** Records that an earlier write is durable. Entries that have since been replaced are ignored. */
  persisted(write: LogWrite): void {
    if (write.vote !== undefined) this.durableVote = write.vote;
    for (const entry of write.entries) {
      if (entry.index <= this.durable.lastIndex) continue;
      if (this.written.termAt(entry.index) !== entry.term || entry.index !== this.durable.lastIndex + 1) return;
      this.durable.append(entry.index, entry.term);
    }
  }

  /**
   * The index of a snapshot that is replacing the log. After a crash, the disk has one or the
   * other.
   */
  resettingTo: number | undefined;

  onSnapshotStart(meta: SnapshotMeta, resetLog: boolean): void {
    if (resetLog) this.resettingTo = meta.lastIncludedIndex;
  }

  onSnapshotDone(meta: SnapshotMeta, resetLog: boolean): void {
    if (resetLog) this.bootstrap(meta);
  }

  recover(log: RecoveredLog): void {
    this.isBootstrapped = true;
    this.resettingTo = undefined;
    this.written.restore(log);
    this.durable.restore(log);
    this.durableVote = log.vote;
    this.configurations = [{ index: log.base.lastIncludedIndex, configuration: log.base.configuration }];
    for (const entry of log.configurationEntries) {
      const configuration = configurationInLog(entry);
      if (configuration !== undefined) this.configurations.push({ index: entry.index, configuration });
    }
  }
}

export function configurationInLog(entry: Entry): Configuration | undefined {
  return entry.kind === "configuration" ? decodeConfiguration(entryPayload(entry)) : undefined;
}
