/**
 * A run of log entries with the same term, starting at `index`. Terms only increase, so even a long
 * log has few runs.
 */
export interface TermRun {
  readonly index: number;
  readonly term: number;
}

export class TermRuns {
  #runs: TermRun[];

  /** The first run must begin at the index before the first entry. */
  constructor(runs: readonly TermRun[]) {
    this.#runs = runs.slice();
  }

  /** The runs in ascending order. The first one begins at the index before the first entry. */
  get runs(): readonly TermRun[] {
    return this.#runs;
  }

  get lastTerm(): number {
    return this.#runs[this.#runs.length - 1]!.term;
  }

  /** Returns the term of an entry. `index` may also be the one before the first entry. */
  at(index: number): number {
    for (let run = this.#runs.length - 1; run >= 0; run--) {
      if (this.#runs[run]!.index <= index) return this.#runs[run]!.term;
    }
    return 0;
  }

  /** Records the term of the entry at `index`, which is now the last one. */
  append(index: number, term: number): void {
    while (this.#runs.length > 1 && this.#runs[this.#runs.length - 1]!.index >= index) this.#runs.pop();
    if (this.lastTerm !== term) this.#runs.push({ index, term });
  }

  discardBefore(firstIndex: number): void {
    const term = this.at(firstIndex - 1);
    const later = this.#runs.filter((run) => run.index >= firstIndex);
    this.#runs = [{ index: firstIndex - 1, term }, ...later];
  }
}
