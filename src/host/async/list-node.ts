/** A node of a circular, doubly linked list. One node, the list's owner, serves as its head. */
export class ListNode {
  #previous: ListNode = this;
  #next: ListNode = this;

  /** Adds a node that is in no list to the end of the list that this one heads. */
  append(node: ListNode): void {
    node.#previous = this.#previous;
    node.#next = this;
    this.#previous.#next = node;
    this.#previous = node;
  }

  /** Removes and returns the first node of the list that this one heads. */
  shift(): ListNode | undefined {
    const first = this.#next;
    if (first === this) return undefined;
    first.unlink();
    return first;
  }

  /** Removes this node from its list. Idempotent. */
  unlink(): void {
    this.#previous.#next = this.#next;
    this.#next.#previous = this.#previous;
    this.#previous = this.#next = this;
  }
}
