/** All entries that were ever committed, by index. Several invariants share this record. */
export class CommittedEntries {
  /**
   * The index of the first known entry. Everything before it belongs to the bootstrap and counts as
   * committed.
   */
  #first = 0;
  readonly #terms: number[] = [];
  readonly #commitTerms: number[] = [];

  get lastIndex(): number {
    return this.#first + this.#terms.length - 1;
  }

  get firstIndex(): number {
    return this.#first;
  }

  /** Returns undefined if the entry precedes the first one or is not committed yet. */
  termAt(index: number): number | undefined {
    return this.#terms[index - this.#first];
  }

  /** Returns the term in which the entry was committed, which is later than its own if another leader committed it. */
  commitTermAt(index: number): number | undefined {
    return this.#commitTerms[index - this.#first];
  }

  /** Adds the next entry. */
  add(index: number, term: number, commitTerm: number): void {
    if (this.#terms.length === 0) this.#first = index;
    this.#terms.push(term);
    this.#commitTerms.push(commitTerm);
  }
}
